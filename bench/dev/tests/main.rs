//! Tests clients, the load generator and the market replay with a venue over real sockets.

mod common;

mod properties;
mod venue_sockets;
