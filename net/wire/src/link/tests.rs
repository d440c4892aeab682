//! Golden bytes, and the handshake under attack.
