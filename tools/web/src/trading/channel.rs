//! Takes the requests for the channel `user` out of a WebSocket's requests.

use super::account::Account;
use super::keys::Credentials;
use super::request::UserRequest;
use super::service::Service;
use super::session::Phase;
use super::signed::authenticate;
use super::subscribers::{AUTHENTICATION_FAILED, fail, send};
use crate::messages::Response;
use crate::request::RequestError;
use crate::rest::{Failure, bad_request};
use crate::websocket::{Interceptor, PrivateChannel, Socket};
use axum::body::Bytes;
use axum::http::StatusCode;
use lockstep_service::http::Connection;
use std::sync::Arc;

/// What a subscription signs after its timestamp.
const SIGNED: &[u8] = b"GET/users/self/verify";

struct Client {
    service: Arc<Service>,
    socket: Socket,
    connection: Arc<Connection>,
    /// A connection has one key.
    account: Option<Arc<Account>>,
}

impl PrivateChannel for Service {
    fn connect(self: Arc<Self>, socket: Socket, connection: Arc<Connection>) -> Interceptor {
        let mut client = Client { service: self, socket, connection, account: None };
        Box::new(move |request| client.intercept(request))
    }
}

impl Client {
    fn intercept(&mut self, bytes: Bytes) -> Option<Bytes> {
        if self.socket.outbox.is_closed() {
            return None;
        }
        let Some(request) = UserRequest::parse(&bytes) else { return Some(bytes) };
        let result = if request.is_subscribe { self.subscribe(&request) } else { self.change(&request) };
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
        has_public.then(|| serde_json::Value::Object(request.rest).to_string().into())
    }

    fn subscribe(&mut self, request: &UserRequest) -> Result<(), Failure> {
        let [key, passphrase, timestamp, signature] =
            ["key", "passphrase", "timestamp", "signature"].map(|it| request.text(it));
        let credentials =
            Credentials { key: &key, passphrase: &passphrase, timestamp: &timestamp, signature: &signature };
        let account = self.service.admit(credentials, &[SIGNED], self.socket.peer)?;
        if self.account.as_ref().is_some_and(|own| !Arc::ptr_eq(own, &account)) {
            return Err(bad_request("this connection has another key; open one for each".to_owned()));
        }
        if request.product_ids.is_empty() {
            return Err(bad_request(RequestError::NoProduct.to_string()));
        }
        self.change_with(account, request)
    }

    /// Unsubscribes, which needs no signature.
    fn change(&mut self, request: &UserRequest) -> Result<(), Failure> {
        self.account.clone().map_or(Ok(()), |account| self.change_with(account, request))
    }

    fn change_with(&mut self, account: Arc<Account>, request: &UserRequest) -> Result<(), Failure> {
        let ids = request.product_ids.iter().map(|id| Ok(self.service.product(id)?.id.clone()));
        let ids = ids.collect::<Result<Vec<_>, Failure>>()?;
        {
            let session = &mut account.lock().session;
            if let (Phase::Refused(why), true) = (&session.phase, request.is_subscribe) {
                return Err(why.clone());
            }
            session.subscribers.request(&self.socket, |products| {
                if request.is_subscribe {
                    products.extend(ids);
                } else {
                    products.retain(|id| !ids.is_empty() && !ids.contains(id));
                }
            });
            if session.phase == Phase::Ready {
                session.subscribers.confirm(&session.history);
            }
        }
        account.wake.notify_one();
        if request.is_subscribe {
            authenticate(&self.connection, &account, &self.service)?;
            self.socket.outbox.mark_signed();
        }
        self.account = Some(account);
        Ok(())
    }

    fn fail(&self, message: &'static str, reason: &str) {
        fail(&self.socket, &self.service.memory, message, reason);
    }
}
