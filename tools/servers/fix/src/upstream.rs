//! Logs in to the venue on a client's behalf.

use crate::bridge::{Accepted, LoginOutcome, LoginTarget, StreamPosition, Venue};
use crate::orders::OpenOrder;
use crate::shared::Shared;
use lockstep_client::request::{BLANK_FIRM, REQUEST_LENGTH_MAX, encode_open_orders_query, restatement_mark};
use lockstep_record::event::RestatementMark;
use lockstep_server_common::translator::Input;
use lockstep_server_common::translator::login::{
    CURRENT_SESSION, Connection, LoginError, Principal, Rejection, Route, WrongPartition,
};
use lockstep_wire::ouch::Outbound;
use lockstep_wire::soup::{RETAINED_SESSIONS_MAX, ServerInput};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

/// The venue limits restatements, and a login asks for one this often before it continues without.
const RESTATEMENT_ATTEMPTS: usize = 20;
const RESTATEMENT_BACKOFF: Duration = Duration::from_millis(50);

/// An OUCH connection, with the bytes that have followed Login Accepted.
#[derive(Debug)]
pub struct Upstream {
    pub socket: TcpStream,
    pub input: Input,
    /// While an earlier trading session is read, a connection to the current one. It takes the requests, and delays
    /// cancel-on-disconnect.
    pub current: Option<TcpStream>,
}

type Login = (LoginOutcome, Option<Upstream>);

/// Tries the gateways in turn until the leader has answered, or `gateway_timeout` has passed.
pub async fn log_in(shared: Arc<Shared>, client: Principal, target: LoginTarget) -> Login {
    let attempt = |route| Attempt { shared: &shared, route }.run(target);
    let warn = |error: &LoginError| shared.warn(format_args!("{error}"));
    match shared.gateways.try_each(client, shared.config.gateway_timeout.unsigned_abs(), attempt, warn).await {
        Ok(login) => login,
        Err(LoginError::Partition { wrong, .. }) => (LoginOutcome::WrongPartition(wrong.found), None),
        Err(error) => {
            warn(&error);
            (LoginOutcome::Unreachable, None)
        }
    }
}

/// A login through one gateway. An error means that another attempt may succeed.
struct Attempt<'a> {
    shared: &'a Shared,
    route: Route,
}

/// The connection from which a stream will be read.
struct Opened {
    connection: Connection,
    /// See [`Accepted::is_oldest_retained`].
    is_oldest_retained: bool,
}

impl Attempt<'_> {
    /// Opens the stream that `target` asks for.
    ///
    /// The response to a query on that stream would come only after the whole replay. So a first login, which gets only
    /// new messages, queries the venue, and a second one opens the stream.
    async fn run(self, target: LoginTarget) -> io::Result<Result<Login, WrongPartition>> {
        let first = match target {
            LoginTarget::PasswordCheck => self.route.open(CURRENT_SESSION, u64::MAX).await?,
            LoginTarget::Stream { .. } | LoginTarget::NextDay { .. } => {
                self.route.open_again(CURRENT_SESSION, 0).await?
            }
        };
        if matches!(first, Err(Rejection::NotAuthorized)) {
            return Ok(Ok((LoginOutcome::NotAuthorized, None)));
        }
        let (position, symbol) = match target {
            LoginTarget::Stream { position, symbol } => (position, symbol),
            LoginTarget::NextDay { position } if first.is_ok() => (position, None),
            LoginTarget::NextDay { .. } | LoginTarget::PasswordCheck => {
                return Ok(Ok((LoginOutcome::NotAvailable, None)));
            }
        };
        let mut first = first.ok();
        let mut venue = None;
        let mut open_orders = Vec::new();
        if let Some(first) = &mut first {
            if !position.is_known() {
                open_orders = read_open_orders(first).await?;
            }
            let response = first.query(symbol).await?;
            if let Err(wrong) = response.check_partition(self.shared.config.partition) {
                return Ok(Err(wrong));
            }
            let session_id = response.session_terms.map(|terms| terms.session_id);
            venue = Some(Venue {
                session: first.session,
                next_number: response.next_number,
                session_id,
                is_broker: response.session_terms.is_some_and(|terms| terms.firm == BLANK_FIRM),
                scale: response.scale,
            });
        }
        let Some(Opened { connection, is_oldest_retained }) = self.open_stream(position, venue).await? else {
            return Ok(Ok((LoginOutcome::NotAvailable, None)));
        };
        let Connection { socket, input, soup, session } = connection;
        let current = match first {
            Some(first) if first.session != session => Some(first.socket),
            // No trading day is open, or the second login has superseded the first.
            _ => None,
        };
        let accepted = Accepted { soup, session, venue, is_oldest_retained, open_orders };
        Ok(Ok((LoginOutcome::Accepted(accepted), Some(Upstream { socket, input, current }))))
    }

    /// Opens the stream at `position`, or as soon after it as the venue retains. `None` if nothing can be read now.
    /// `venue` is `None` while no trading day is open.
    async fn open_stream(&self, position: StreamPosition, venue: Option<Venue>) -> io::Result<Option<Opened>> {
        if let Some(connection) = self.resume(position, venue).await? {
            return Ok(Some(Opened { connection, is_oldest_retained: false }));
        }
        if position.is_known() && venue.is_none() {
            // Only an open trading day shows why a stream does not continue, so the position is kept until then.
            return Ok(None);
        }
        let retained = self.route.retained_sessions().await?;
        let Some(connection) = self.open_first_after(position, &retained, venue).await? else {
            return Ok(None);
        };
        // A list of the maximum length may omit older trading sessions.
        let is_list_complete = retained.len() < RETAINED_SESSIONS_MAX;
        let is_oldest_retained = is_list_complete && retained.first() == Some(&connection.session);
        Ok(Some(Opened { connection, is_oldest_retained }))
    }

    /// Opens the stream at `position`, or else at the next retained message of that trading session.
    /// While no trading day is open, only a stream that continues exactly at `position` is returned.
    async fn resume(&self, position: StreamPosition, venue: Option<Venue>) -> io::Result<Option<Connection>> {
        let StreamPosition::At { session, number, checksum, .. } = position else { return Ok(None) };
        // The last handled message is read again if its checksum is known, to verify that this is the same stream.
        let from = if checksum.is_some() { number - 1 } else { number };
        let Some(mut connection) = self.route.open_retained(session, from).await? else { return Ok(None) };
        // The current stream has no End of Session that would end the wait for a message.
        let is_beyond_end = venue.is_some_and(|venue| venue.session == session && venue.next_number <= from);
        let begins_as_requested = connection.soup.next_number().0 == from;
        if let Some(checksum) = checksum
            && begins_as_requested
            && !is_beyond_end
        {
            skip_if_equal(&mut connection, checksum).await?;
        }
        let continues_exactly = connection.soup.next_number().0 == number;
        if continues_exactly || venue.is_some() { Ok(Some(connection)) } else { Ok(None) }
    }

    /// Opens the first readable trading session after that of `position`. The current one is tried last.
    async fn open_first_after(
        &self,
        position: StreamPosition,
        retained: &[[u8; 10]],
        venue: Option<Venue>,
    ) -> io::Result<Option<Connection>> {
        let current = venue.map(|venue| venue.session);
        // Names sort in the order in which their sessions began.
        let is_later = |name: &[u8; 10]| match position {
            StreamPosition::At { session, .. } => name.trim_ascii() > session.trim_ascii(),
            StreamPosition::Unknown | StreamPosition::Lost => true,
        };
        let earlier = Vec::from_iter(retained.iter().copied().filter(|name| is_later(name) && Some(*name) != current));
        for session in earlier.into_iter().chain(current) {
            if let Some(connection) = self.route.open_retained(session, 1).await? {
                return Ok(Some(connection));
            }
        }
        Ok(None)
    }
}

/// Has the open orders restated on a connection that gets only new messages. Returns none if the venue keeps refusing.
async fn read_open_orders(connection: &mut Connection) -> io::Result<Vec<OpenOrder>> {
    let mut query = [0; REQUEST_LENGTH_MAX];
    let length = encode_open_orders_query(&mut query);
    for _ in 0..RESTATEMENT_ATTEMPTS {
        connection.send(&query[..length]).await?;
        let mut orders: Option<Vec<OpenOrder>> = None;
        let end = connection.read_until(|input| {
            let ServerInput::Sequenced { payload, .. } = input else { return None };
            let message = Outbound::parse(payload).ok()?;
            let is = |mark: RestatementMark| restatement_mark(message.appendage()) == Some(mark as u8);
            match (&message, &mut orders) {
                (Outbound::OpenOrder(order), Some(orders)) => orders.push(OpenOrder::new(order)),
                _ if is(RestatementMark::Begin) => orders = Some(Vec::new()),
                // Before the beginning, an end is that of an earlier connection's restatement.
                (_, Some(_)) if is(RestatementMark::End) => return Some(()),
                _ if is(RestatementMark::Limited) => return Some(()),
                _ => {}
            }
            None
        });
        end.await?;
        if let Some(orders) = orders {
            return Ok(orders);
        }
        tokio::time::sleep(RESTATEMENT_BACKOFF).await;
    }
    Ok(Vec::new())
}

/// Consumes the next message only if it has this checksum. Otherwise the stream seems to begin one message too
/// early, as it does after data loss.
async fn skip_if_equal(connection: &mut Connection, checksum: u32) -> io::Result<()> {
    loop {
        let mut soup = connection.soup.clone();
        let decoded = soup.handle_bytes(connection.input.bytes(), 0).map_err(io::Error::other)?;
        let consumed = decoded.consumed;
        match decoded.input {
            Some(ServerInput::Sequenced { payload, .. }) if crc32c::crc32c(payload) == checksum => {
                connection.soup = soup;
                connection.input.consume(consumed);
                return Ok(());
            }
            Some(_) => return Ok(()),
            None => connection.advance(consumed).await?,
        }
    }
}
