//! What clients see: logins, orders, streams, gateways and translators.

mod api_keys;
mod balances;
mod continuous;
mod denial_of_service;
mod fix_session;
mod gateway;
mod load_test;
mod login_storm;
mod logins;
mod market_buy;
mod market_maker;
mod order;
mod packets;
mod slow;
mod streams;
