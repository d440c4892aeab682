//! Logs in to the venue on a client's behalf.

use crate::bridge::{Accepted, LoginOutcome, LoginTarget, Position, Venue};
use crate::shared::Shared;
use jiff::ToSpan;
use jiff::civil::Date;
use lockstep_record::SessionName;
use lockstep_translator::Input;
use lockstep_translator::login::{
    CURRENT_SESSION, Connection, LoginError, Principal, Rejection, Route, WrongPartition,
};
use lockstep_wire::soup::ServerInput;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;

/// For how many days before the current trading session the oldest retained one is searched.
const DAYS_RETAINED_MAX: i32 = 31;
/// An OUCH connection, with the bytes that have followed Login Accepted.
#[derive(Debug)]
pub struct Upstream {
    pub socket: TcpStream,
    pub input: Input,
    /// While an earlier trading session is read, a connection to the current one. It delays cancel-on-disconnect.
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

impl Attempt<'_> {
    /// A query's response would come only after the whole replay. So a first login reads only that response, and the
    /// second one supersedes it.
    async fn run(self, target: LoginTarget) -> io::Result<Result<Login, WrongPartition>> {
        let first = match target {
            LoginTarget::PasswordCheck => self.route.open(CURRENT_SESSION, u64::MAX).await?,
            LoginTarget::Stream { .. } => self.route.open_again(CURRENT_SESSION, 0).await?,
        };
        if matches!(first, Err(Rejection::NotAuthorized)) {
            return Ok(Ok((LoginOutcome::NotAuthorized, None)));
        }
        let LoginTarget::Stream { position, symbol } = target else {
            return Ok(Ok((LoginOutcome::NotAvailable, None)));
        };
        let mut first = first.ok();
        let mut venue = None;
        if let Some(first) = &mut first {
            let response = first.query(symbol).await?;
            if let Err(wrong) = response.check_partition(self.shared.config.partition) {
                return Ok(Err(wrong));
            }
            let session_id = response.session_terms.map(|terms| terms.session_id);
            venue = Some(Venue {
                session: first.session,
                next_number: response.next_number,
                session_id,
                scale: response.scale,
            });
        }
        let Some(Connection { socket, input, soup, session }) = self.resume(position, venue).await? else {
            return Ok(Ok((LoginOutcome::NotAvailable, None)));
        };
        let current = first.filter(|first| first.session != session).map(|first| first.socket);
        Ok(Ok((LoginOutcome::Accepted(Accepted { soup, session, venue }), Some(Upstream { socket, input, current }))))
    }

    /// Opens the stream at `position`, or else at the next retained message.
    async fn resume(&self, position: Position, venue: Option<Venue>) -> io::Result<Option<Connection>> {
        let mut last = None;
        if let Position::At { session, number, checksum, .. } = position {
            let from = number - u64::from(checksum.is_some());
            if let Some(mut connection) = self.route.open_retained(session, from).await? {
                // The current stream has no End of Session that would end the wait for a message.
                let is_beyond = venue.is_some_and(|venue| venue.session == session && venue.next_number <= from);
                if let Some(checksum) = checksum.filter(|_| connection.soup.next_number().0 == from && !is_beyond) {
                    skip_if_equal(&mut connection, checksum).await?;
                }
                // Only an open trading day shows why a stream does not continue.
                return Ok((venue.is_some() || connection.soup.next_number().0 == number).then_some(connection));
            }
            last = SessionName::parse(&session).map(SessionName::order);
        }
        let Some(current) = venue.map(|venue| venue.session) else { return Ok(None) };
        let user = self.route.client.login.user.as_bytes();
        let searched =
            self.shared.searches.lock().get(user).and_then(|name| SessionName::parse(name)).map(SessionName::order);
        let is_later = |name: &[u8; 10]| SessionName::parse(name).map(SessionName::order) > last.max(searched);
        let mut found = None;
        for session in earlier_sessions(current).into_iter().filter(is_later).chain([current]) {
            found = self.route.open_retained(session, 1).await?;
            if found.is_some() {
                break;
            }
            self.shared.searches.lock().insert(user.to_vec(), session);
        }
        self.shared.searches.lock().remove(user);
        Ok(found)
    }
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

/// The name of the first trading session of each recent date, oldest first. The venue announces the session after a
/// given one, but not its oldest.
fn earlier_sessions(current: [u8; 10]) -> Vec<[u8; 10]> {
    let Some(name) = SessionName::parse(&current) else { return Vec::new() };
    let Ok(today) = name.date.to_string().parse::<Date>() else { return Vec::new() };
    let days = (0..=DAYS_RETAINED_MAX).rev().filter_map(|days| today.checked_sub(days.days()).ok());
    let names = days.filter_map(|day| {
        let date = day.year() as u32 * 10_000 + day.month() as u32 * 100 + day.day() as u32;
        match name.timeline {
            0 => format!("{date:>10}").as_bytes().try_into().ok(),
            timeline => Some(SessionName::following(&CURRENT_SESSION, date, timeline)),
        }
    });
    names.filter(|name| *name != current).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_for_the_oldest_session_tries_each_date_on_the_current_timeline() {
        let names = earlier_sessions(*b" 20260202B");
        assert_eq!([names[0], names[30], names[31]], [*b"  20260102", *b"  20260201", *b"  20260202"]);
        assert_eq!(earlier_sessions(*b"BZY00K7Q2X").last(), Some(b"BZX00K7Q2X"));
    }
}
