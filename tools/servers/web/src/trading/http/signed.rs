//! Checks the signature of a REST request, and moves its connection to the threads that serve orders.

use crate::rest::{Failure, bad_request};
use crate::trading::active_key::ActiveKey;
use crate::trading::errors;
use crate::trading::keys::Credentials;
use crate::trading::operations::Operation;
use crate::trading::service::Service;
use axum::Extension;
use axum::body::{Bytes, to_bytes};
use axum::extract::{FromRequest, Request, State};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use lockstep_server_common::cpu_budget::CpuBudgets;
use lockstep_server_common::http::Connection;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const BODY_BYTES_MAX: usize = 4 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// A request with a valid signature, within its key's rate limit. It is a handler's only way to an [`ActiveKey`].
pub(crate) struct Signed {
    pub operation: Operation,
    pub body: Bytes,
}

impl FromRequest<Arc<Service>> for Signed {
    type Rejection = Failure;

    async fn from_request(request: Request, service: &Arc<Service>) -> Result<Self, Failure> {
        let (parts, body) = request.into_parts();
        let Ok(Ok(body)) = timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX)).await else {
            return Err(bad_request(format!("the body is incomplete, or exceeds {BODY_BYTES_MAX} bytes")));
        };
        let header = |name| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let credentials = Credentials {
            key: header("cb-access-key"),
            passphrase: header("cb-access-passphrase"),
            timestamp: header("cb-access-timestamp"),
            signature: header("cb-access-sign"),
        };
        let target = parts.uri.path_and_query().map_or("", |target| target.as_str());
        let connection = parts.extensions.get::<Arc<Connection>>().expect("the server adds it");
        let active_key = service.admit(
            credentials,
            &[parts.method.as_str().as_bytes(), target.as_bytes(), &body],
            connection.peer,
        )?;
        authenticate(connection, &active_key, service)?;
        connection.moved().await;
        Ok(Self { operation: Operation::new(Arc::clone(service), active_key, parts.method == Method::DELETE), body })
    }
}

/// Counts a connection against the connections of `active_key`.
pub fn authenticate(connection: &Connection, active_key: &Arc<ActiveKey>, service: &Service) -> Result<(), Failure> {
    // A name would not distinguish a revoked key from its replacement. An active key outlasts its idle connections.
    let key = Arc::as_ptr(active_key).addr() as u64;
    if !connection.authenticate(key, &service.runtime) {
        return Err(errors::not_sent("too many connections"));
    }
    Ok(())
}

/// Charges a refusal to the client's budget. That follows the check of the signature, so a flood of wrong ones does not
/// delay a valid one from the same address.
pub async fn meter_refusal(
    State(budgets): State<Arc<CpuBudgets>>,
    Extension(connection): Extension<Arc<Connection>>,
    response: Response,
) -> Response {
    // The signature of a revoked key is still valid.
    if response.status() == StatusCode::UNAUTHORIZED {
        connection.end_authentication();
    }
    connection.meter(&budgets).await;
    response
}
