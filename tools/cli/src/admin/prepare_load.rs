//! `lockstep admin prepare-load`: creates and funds the firms and sessions of a load test (decision 0164).
//!
//! **Invariant:** it deposits nothing unless it has seen that no other firm has money or an order, in a state that is
//! newer than the start of the command.

mod markets;

use super::connection::NodeConnection;
use super::{ClientOptions, LONG_TIMEOUT, print, table};
use crate::password;
use crate::prompt::confirm_effect;
use clap::Args;
use lockstep_admin_api::protocol::{
    AccountView, CapacityView, ClusterView, Command, CommandResult, DefineFirm, DefineSession, FeatureOperators,
    FirmView, IdOrName, MassCancel, SessionView, ShowBalances, StatusView, TransferFunds, TransferOutcome,
};
use lockstep_record::FirmId;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use markets::Market;
use serde_json::json;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::{Duration, Instant};

const SESSIONS_MAX: u32 = 1_000;
/// What each firm gets of each asset. It lasts for days, and the supply of all firms stays below its limit of 20
/// digits.
const AMOUNT: &str = "10000000000000000";
/// The number of transfer ids that a deposit tries, if earlier ones were cancelled or had other terms.
const IDS_MAX: u64 = 100;
const POLL: Duration = Duration::from_millis(10);

#[derive(Args)]
pub struct PrepareLoad {
    /// Number of sessions. Each has a firm of its own
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=i64::from(SESSIONS_MAX)))]
    sessions: u32,
}

/// A code has four characters, so the last firm is L000.
fn firm_code(number: u32) -> String {
    format!("L{:03}", number % SESSIONS_MAX)
}

fn user(number: impl Display) -> String {
    format!("LT{number}")
}

impl PrepareLoad {
    pub fn run(&self, options: &ClientOptions, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
        if options.idempotency_key.is_some() {
            return Err(refused("omit --idempotency-key, because prepare-load is always safe to repeat"));
        }
        let result = self.prepare(options, connection);
        options.sent_key.set(None);
        result
    }

    fn prepare(&self, options: &ClientOptions, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
        let participants = self.check(connection)?;
        participants.check_capacity(self.sessions, &connection.view(Command::ShowCapacity)?).map_err(refused)?;
        let markets = markets::choose(connection)?;
        if markets.is_empty() {
            return Err(refused("no instrument is trading: check `lockstep admin show instruments`"));
        }
        let assets = BTreeSet::from_iter(markets.iter().flat_map(|market| &market.assets));
        let addresses = addresses(options, connection)?;
        if !options.yes {
            // The operator may take longer than the node's idle timeout.
            connection.disconnect();
            confirm_effect(&format!(
                "it creates {} firms with play money, and their trades stay in the journal. Never use this venue for \
                 real customers afterwards",
                self.sessions
            ))?;
        }
        // The first check may have read the old state of a node that lags. The sessions come after this one, because
        // they would make a customer with the same code look like the load.
        await_applied(define_firm(1, connection)?, connection)?;
        let participants = self.check(connection)?;
        (2..=self.sessions).try_for_each(|number| define_firm(number, connection).map(drop))?;
        // After that check, only the load's sessions can have orders. A run that was killed has left them.
        for session in participants.sessions.iter().filter(|session| session.open_orders > 0) {
            change(
                Command::MassCancel(MassCancel { session: Some(session.id.into()), ..MassCancel::default() }),
                connection,
            )?;
        }
        let (password, hash) = password::generate()?;
        let mut sequence = 0;
        for number in 1..=self.sessions {
            sequence = define_session(number, &hash, connection)?;
        }
        // The definitions may have taken seconds, in which the first customer can have arrived.
        await_applied(sequence, connection)?;
        self.check(connection)?;
        let mut pending = 0;
        for number in 1..=self.sessions {
            for (id, asset) in (1..).zip(&assets) {
                pending += u32::from(deposit(number, asset, id, connection)?.pending);
            }
        }
        if pending > 0 {
            let message = format!(
                "admin: pending: {pending} deposits await a second operator, who must run `lockstep admin prepare-load \
                 --sessions {}`",
                self.sessions
            );
            return Err(Fatal::new(ExitCode::CheckFailed, message));
        }
        let command = self.command(&addresses, &password, &markets);
        let logins = Vec::from_iter((1..=self.sessions).map(|number| format!("{}:{password}", user(number))));
        print(options, &json!({"command": command, "logins": logins, "markets": markets}), || {
            self.describe(options, &command)
        })
    }

    /// Fails if the venue may be live, or takes no orders.
    fn check(&self, connection: &mut NodeConnection<'_>) -> Result<Participants, Fatal> {
        let participants = Participants::read(connection)?;
        participants.check(self.sessions).map_err(refused)?;
        let status: StatusView = connection.view(Command::ShowStatus)?;
        if status.suspended {
            return Err(refused(
                "trading is suspended after possible data loss, so customers' balances may be missing and this venue may \
                 be live. If it is a staging venue, run `lockstep admin enable --venue`",
            ));
        }
        if status.entry != "enabled" || status.is_cancel_only {
            return Err(refused("the venue takes no new orders: see `lockstep admin status`"));
        }
        Ok(participants)
    }

    /// The words of the command that runs the load.
    fn command(&self, addresses: &[String], password: &str, markets: &[Market]) -> Vec<String> {
        let list = |pick: fn(&Market) -> String| Vec::from_iter(markets.iter().map(pick)).join(",");
        let options = [
            ("--address", addresses.join(",")),
            ("--sessions", self.sessions.to_string()),
            ("--login-pattern", format!("{}:{password}", user('%'))),
            ("--symbol", list(|market| market.symbol.clone())),
            ("--price", list(|market| market.price.to_string())),
            ("--quantity", list(|market| market.quantity.to_string())),
            ("--sweep", "500:5000000".to_owned()),
            ("--html", "report.html".to_owned()),
        ];
        let options = options.into_iter().flat_map(|(option, value)| [option.to_owned(), value]);
        ["lockstep", "bench", "order"].map(str::to_owned).into_iter().chain(options).collect()
    }

    fn describe(&self, options: &ClientOptions, command: &[String]) -> String {
        let sessions = self.sessions;
        let mut text = format!("{sessions} session(s) are ready, with a new password that is shown only once.\n");
        let limit = options.config.load().map_or(0, |config| config.network.requests_per_second_max);
        if limit > 0 {
            let total = u64::from(limit) * u64::from(sessions);
            text += &format!(
                "The venue reads at most {limit} requests/s from each, so this load cannot sustain more than {total}. For \
                 more, raise --sessions.\n"
            );
        }
        let words = Vec::from_iter(command.iter().map(|word| shell_word(word)));
        text + "Run this command on any host that can reach the venue:\n\n" + &words.join(" ") + "\n"
    }
}

/// Everyone who can trade in the venue, and their money.
struct Participants {
    firms: Vec<FirmView>,
    sessions: Vec<SessionView>,
    accounts: Vec<AccountView>,
    operators: FeatureOperators,
}

impl Participants {
    fn read(connection: &mut NodeConnection<'_>) -> Result<Self, Fatal> {
        Ok(Self {
            firms: connection.view(Command::ShowFirms)?,
            sessions: connection.view(Command::ShowSessions)?,
            // In this order, a transfer that is confirmed meanwhile is seen at least once.
            operators: connection.view(Command::ShowFeatureOperators)?,
            accounts: connection.view(Command::ShowBalances(ShowBalances::default()))?,
        })
    }

    /// A customer may happen to have one of the load's codes, so a firm is the load's only if its only session has the
    /// matching user.
    fn is_load(&self, firm: u32) -> bool {
        let mut sessions = self.sessions.iter().filter(|session| session.firm == firm);
        let (Some(session), None) = (sessions.next(), sessions.next()) else {
            return false;
        };
        let number = session.user.strip_prefix("LT").and_then(|digits| digits.parse().ok());
        let number = number.filter(|number| (1..=SESSIONS_MAX).contains(number));
        number.is_some_and(|number| session.firm_code == firm_code(number) && session.user == user(number))
    }

    /// Fails unless the venue has room for the firms and sessions that the load still lacks.
    fn check_capacity(&self, sessions: u32, capacity: &CapacityView) -> Result<(), String> {
        let new_firms = (1..=sessions).filter(|number| self.firms.iter().all(|it| it.code != firm_code(*number)));
        let new_sessions = (1..=sessions).filter(|number| self.sessions.iter().all(|it| it.user != user(number)));
        for (what, needed, max) in [
            ("firms", self.firms.len() + new_firms.count(), capacity.firms_max),
            ("sessions", self.sessions.len() + new_sessions.count(), capacity.sessions_max),
        ] {
            if needed > max as usize {
                return Err(format!(
                    "--sessions {sessions} needs {needed} {what}, but the capacity is {max}: run `lockstep admin \
                     set-capacity --{what}-max {needed}`"
                ));
            }
        }
        Ok(())
    }

    /// Fails if the venue may be live, or if others have the names for this number of sessions.
    fn check(&self, sessions: u32) -> Result<(), String> {
        let live = |what: String| Err(format!("{what}, so this venue may be live. Load-test a new venue instead"));
        let has_load = self.firms.iter().any(|firm| self.is_load(firm.id));
        for account in self.accounts.iter().filter(|account| !account.balances.is_empty()) {
            // The fee account collects the load's fees.
            if !(self.is_load(account.firm) || (account.firm == FirmId::FEES.0 && has_load)) {
                return live(format!("{} has a balance", account.firm_code));
            }
        }
        if let Some(session) = self.sessions.iter().find(|it| it.open_orders > 0 && !self.is_load(it.firm)) {
            return live(format!("the session {} has an open order", session.user));
        }
        if let Some(transfer) = self.operators.transfers.iter().find(|transfer| !self.is_load(transfer.firm)) {
            return live(format!("a transfer of {} {} is pending", transfer.amount, transfer.asset));
        }
        for number in 1..=sessions {
            // Such a firm is from an interrupted run, unless another firm's session can trade for it.
            if let Some(firm) = self.firms.iter().find(|firm| firm.code == firm_code(number) && !self.is_load(firm.id))
                && let Some(agent) = self.sessions.iter().find(|it| it.broker || it.permitted_firms.contains(&firm.id))
            {
                return Err(format!(
                    "{} trades for the firm {}, whose code the load needs: rename it",
                    agent.user, firm.code
                ));
            }
            let is_taken =
                |session: &&SessionView| session.user == user(number) || session.firm_code == firm_code(number);
            if let Some(SessionView { user, firm_code, .. }) =
                self.sessions.iter().filter(is_taken).find(|session| !self.is_load(session.firm))
            {
                return Err(format!(
                    "the session {user} of the firm {firm_code} has a name that the load needs: rename it"
                ));
            }
        }
        Ok(())
    }
}

/// Returns the sequence of its record, which changes nothing if the firm exists.
fn define_firm(number: u32, connection: &mut NodeConnection<'_>) -> Result<u64, Fatal> {
    last_sequence(&change(
        Command::DefineFirm(DefineFirm { id: None, rename: false, code: firm_code(number) }),
        connection,
    )?)
}

fn last_sequence(result: &CommandResult) -> Result<u64, Fatal> {
    result.records.last().map(|last| last.sequence).ok_or_else(|| refused("the node has reported no record"))
}

/// Returns the sequence of its record.
fn define_session(number: u32, hash: &str, connection: &mut NodeConnection<'_>) -> Result<u64, Fatal> {
    let session = DefineSession {
        user: Some(user(number)),
        firm: Some(IdOrName::Name(firm_code(number))),
        password_argon2id: Some(hash.to_owned().into()),
        ..DefineSession::default()
    };
    last_sequence(&change(Command::DefineSession(session), connection)?)
}

fn await_applied(sequence: u64, connection: &mut NodeConnection<'_>) -> Result<(), Fatal> {
    let deadline = Instant::now() + LONG_TIMEOUT;
    while connection.view::<StatusView>(Command::ShowStatus)?.sequence < sequence {
        if Instant::now() >= deadline {
            return Err(refused("this node lags behind the leader: run the command on another one"));
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Every run sends the same terms, so a repetition pays nothing, and a second operator's run confirms the first one's.
fn deposit(
    number: u32,
    asset: &str,
    first_id: u64,
    connection: &mut NodeConnection<'_>,
) -> Result<CommandResult, Fatal> {
    for id in first_id..first_id + IDS_MAX {
        let firm = IdOrName::Name(firm_code(number));
        let deposit = TransferFunds { firm, amount: AMOUNT.to_owned(), asset: asset.to_owned(), id };
        let result: CommandResult = connection.view(Command::Deposit(deposit))?;
        match result.transfer {
            Some(TransferOutcome::Conflict | TransferOutcome::Canceled) => {}
            _ if result.pending => return Ok(result),
            _ => return checked(result),
        }
    }
    Err(refused(format!("{} has used {IDS_MAX} transfer ids for other purposes", firm_code(number))))
}

fn change(command: Command, connection: &mut NodeConnection<'_>) -> Result<CommandResult, Fatal> {
    checked(connection.view(command)?)
}

/// Fails with the venue's reason unless every record was applied.
fn checked(result: CommandResult) -> Result<CommandResult, Fatal> {
    table::verdict(&result).map_err(|mut why| {
        if let Some((kind, reason)) = result.records.iter().find_map(|it| Some((&it.kind, it.reason.as_ref()?))) {
            why.message += &format!(": {kind}: {reason}");
        }
        why
    })?;
    Ok(result)
}

/// The clients' addresses of all nodes, voters first, or that of a single node.
fn addresses(options: &ClientOptions, connection: &mut NodeConnection<'_>) -> Result<Vec<String>, Fatal> {
    if connection.view::<StatusView>(Command::ShowStatus)?.node == 0 {
        let config = options.config.load().ok().filter(|_| options.socket.is_none());
        return Ok(vec![config.map_or("HOST:PORT".to_owned(), |config| config.network.listen.to_string())]);
    }
    let mut members = connection.view::<ClusterView>(Command::ShowCluster)?.members;
    members.sort_by_key(|member| !member.voter);
    Ok(members.into_iter().map(|member| member.clients).filter(|address| !address.is_empty()).collect())
}

fn shell_word(word: &str) -> String {
    if word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.,:/%".contains(&byte)) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

fn refused(why: impl Display) -> Fatal {
    Fatal::new(ExitCode::CheckFailed, format!("admin: {why}; nothing was done"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each session is a user, the code of its firm and its number of open orders. `funded` has the codes of firms.
    fn check(sessions: &[(&str, &str, u32)], funded: &[&str], pending: &[&str]) -> Result<(), String> {
        let id = |code: &str| ["fee-account", "ALFA", "L001", "L002"].iter().position(|it| *it == code).unwrap();
        let firms = ["ALFA", "L001", "L002"].map(|code| json!({"id": id(code), "code": code, "entry": "enabled"}));
        let sessions = sessions.iter().map(|(user, code, open_orders)| {
            json!({"id": 1, "user": user, "firm": id(code), "firm_code": code, "permitted_firms": [],
                "has_password": true, "connected": false, "epoch": 0, "next_outbound": 1, "open_orders": open_orders,
                "order_entry": true, "broker": *user == "BROKER", "entry": "enabled", "cancel_on_disconnect": false, "self_trade_group": 0,
                "self_trade_mode": "none"})
        });
        let accounts = funded.iter().map(|code| {
            json!({"firm": id(code), "firm_code": code, "last_transfer_id": "1",
                "balances": [{"asset": "USD", "total": "1", "held": "0", "available": "1"}]})
        });
        let transfers = pending.iter().map(|code| json!({"firm": id(code), "id": "1", "amount": "5", "asset": "USD"}));
        let participants = Participants {
            firms: serde_json::from_value(json!(firms)).unwrap(),
            sessions: serde_json::from_value(sessions.collect()).unwrap(),
            accounts: serde_json::from_value(accounts.collect()).unwrap(),
            operators: serde_json::from_value(json!({"operators": 2, "transfers": Vec::from_iter(transfers)})).unwrap(),
        };
        participants.check(2)
    }

    const LOAD: (&str, &str, u32) = ("LT1", "L001", 7);

    #[test]
    fn a_new_venue_and_an_earlier_load_are_accepted() {
        assert_eq!(check(&[("ALFA01", "ALFA", 0)], &[], &[]), Ok(()));
        assert_eq!(check(&[("ALFA01", "ALFA", 0), LOAD], &["L001", "fee-account"], &["L001"]), Ok(()));
    }

    #[test]
    fn any_sign_of_a_customer_is_refused() {
        for (outcome, expected) in [
            (check(&[LOAD], &["ALFA"], &[]), "ALFA has a balance"),
            (check(&[LOAD, ("ALFA01", "ALFA", 1)], &[], &[]), "ALFA01 has an open order"),
            (check(&[LOAD], &[], &["ALFA"]), "5 USD is pending"),
            (check(&[], &["fee-account"], &[]), "fee-account has a balance"),
            // A broker's customer has no session.
            (check(&[LOAD], &["L002"], &[]), "L002 has a balance"),
            (check(&[LOAD, ("BOB", "L001", 0)], &["L001"], &[]), "L001 has a balance"),
            (check(&[("LT1001", "L001", 0)], &["L001"], &[]), "L001 has a balance"),
            (check(&[LOAD, ("BROKER", "ALFA", 0)], &[], &[]), "BROKER trades for the firm L002"),
            (check(&[("BOB", "L002", 0)], &[], &[]), "BOB of the firm L002"),
            (check(&[("LT2", "ALFA", 0)], &[], &[]), "LT2 of the firm ALFA"),
        ] {
            assert!(outcome.as_ref().is_err_and(|why| why.contains(expected)), "{outcome:?} instead of {expected}");
        }
    }

    #[test]
    fn a_symbol_cannot_run_a_command_in_the_operators_shell() {
        assert_eq!(shell_word("BTC-USD,LT%:a"), "BTC-USD,LT%:a");
        assert_eq!(shell_word("$(a'b)"), r"'$(a'\''b)'");
    }
}
