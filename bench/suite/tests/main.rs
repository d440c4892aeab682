//! Tests clients, the load generator and the market replay with servers over real sockets.

mod common;

mod echo_load;
mod properties;
mod venue_sockets;
