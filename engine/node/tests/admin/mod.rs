//! Admin commands on complete nodes: definitions, days, features, funds and forwarding.

mod apply;
mod audit;
mod capacity;
mod days;
mod definition;
mod features;
mod forwarding;
mod named_rules;
mod pages;
mod payouts;
mod preset;
mod rules;
