//! Addresses, keys and links of nodes and gateways.

mod addresses;
mod distance;
mod encryption;
mod gateway_keys;
mod gateway_loss;
mod links;
mod missed_rotation;
