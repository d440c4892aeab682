//! Market data as JSON over WebSocket and REST.
#![forbid(unsafe_code)]
