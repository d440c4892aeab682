//! Takes the requests for the channel `user` out of a WebSocket's requests.

use super::signed::authenticate;
use crate::messages::Response;
use crate::request::RequestError;
use crate::rest::{Failure, bad_request};
use crate::trading::active_key::ActiveKey;
use crate::trading::keys::{Credentials, KeyKind};
use crate::trading::request::UserRequest;
use crate::trading::service::Service;
use crate::trading::session::Phase;
use crate::trading::subscribers::{AUTHENTICATION_FAILED, fail, send};
use crate::websocket::{Interceptor, PrivateChannel, Socket};
use axum::body::Bytes;
use axum::http::StatusCode;
use lockstep_server_common::http::Connection;
use std::sync::Arc;
use tokio::runtime::Handle;

/// What a subscription signs after its timestamp.
const SIGNED: &[u8] = b"GET/users/self/verify";

struct Client {
    service: Arc<Service>,
    socket: Socket,
    connection: Arc<Connection>,
    /// A connection has one key.
    active_key: Option<Arc<ActiveKey>>,
}

impl PrivateChannel for Service {
    fn connect(self: Arc<Self>, socket: Socket, connection: Arc<Connection>) -> Interceptor {
        let mut client = Client { service: self, socket, connection, active_key: None };
        Box::new(move |request| client.intercept(request))
    }

    fn writers(&self) -> Handle {
        self.writers.clone()
    }
}

impl Client {
    /// Handles the part of a request that concerns `user`. Returns the rest for the hub, if there is any.
    fn intercept(&mut self, bytes: Bytes) -> Option<Bytes> {
        if self.socket.outbox.is_closed() {
            return None;
        }
        let Some(request) = UserRequest::parse(&bytes) else { return Some(bytes) };
        let result = if request.is_subscribe { self.subscribe(&request) } else { self.unsubscribe(&request) };
        match result {
            Ok(()) => {}
            Err(Failure(StatusCode::UNAUTHORIZED, why)) => self.fail(AUTHENTICATION_FAILED, &why),
            Err(Failure(_, reason)) => {
                send(
                    &self.socket.outbox,
                    &self.service.memory,
                    &Response::Error { message: "Failed to subscribe", reason },
                );
            }
        }
        let has_public = request.rest["channels"].as_array().is_some_and(|channels| !channels.is_empty());
        if !has_public {
            return None;
        }
        Some(serde_json::Value::Object(request.rest).to_string().into())
    }

    fn subscribe(&mut self, request: &UserRequest) -> Result<(), Failure> {
        let [key, passphrase, timestamp, signature] =
            ["key", "passphrase", "timestamp", "signature"].map(|it| request.text(it));
        let credentials =
            Credentials { key: &key, passphrase: &passphrase, timestamp: &timestamp, signature: &signature };
        let active_key = self.service.admit(credentials, &[SIGNED], self.socket.peer)?;
        if self.active_key.as_ref().is_some_and(|own| !Arc::ptr_eq(own, &active_key)) {
            return Err(bad_request("this connection has another key; open one for each".to_owned()));
        }
        if active_key.kind == KeyKind::ReadOnly {
            let why = "the channel `user` has only a key's own orders; with a read-only key, get /orders and /fills";
            return Err(bad_request(why.to_owned()));
        }
        if request.product_ids.is_empty() {
            return Err(bad_request(RequestError::NoProduct.to_string()));
        }
        self.change_with(active_key, request)
    }

    /// Unsubscribes, which needs no signature.
    fn unsubscribe(&mut self, request: &UserRequest) -> Result<(), Failure> {
        match self.active_key.clone() {
            Some(active_key) => self.change_with(active_key, request),
            None => Ok(()),
        }
    }

    /// Adds or removes the request's products. The change is confirmed now if the key is ready, and else after its
    /// login.
    fn change_with(&mut self, active_key: Arc<ActiveKey>, request: &UserRequest) -> Result<(), Failure> {
        let ids = request.product_ids.iter().map(|id| Ok(self.service.product(id)?.id.clone()));
        let ids = ids.collect::<Result<Vec<_>, Failure>>()?;
        {
            let session = &mut active_key.lock().session;
            if request.is_subscribe
                && let Phase::Refused(why) = &session.phase
            {
                return Err(why.clone());
            }
            session.subscribers.request(&self.socket, |products| {
                if request.is_subscribe {
                    products.extend(ids);
                } else if ids.is_empty() {
                    products.clear();
                } else {
                    products.retain(|id| !ids.contains(id));
                }
            });
            if session.phase == Phase::Ready {
                session.subscribers.confirm(&session.history);
            }
        }
        active_key.wake.notify_one();
        if request.is_subscribe {
            authenticate(&self.connection, &active_key, &self.service)?;
            self.socket.outbox.mark_signed();
        }
        self.active_key = Some(active_key);
        Ok(())
    }

    fn fail(&self, message: &'static str, reason: &str) {
        fail(&self.socket, &self.service.memory, message, reason);
    }
}
