//! The feed handler against scripted nodes on the in-memory network, and the book against written messages.

mod book;
mod multicast;
mod node;
mod tcp;
mod world;
