//! Shows the balances of firms and of the fee account, each asset's supply, and the transfers that await an operator.
//!
//! **Invariant:** each account is read in one query, and so is the supply. A list can be compared with the supply only
//! if that query has read all of it (decision 0154).

use super::risk::firm_id;
use super::{PAGE_IDS_MAX, Page, capacity, not_found, text, timed_out};
use lockstep_admin_api::protocol::{
    AccountView, AssetSupply, BalanceView, ENTRIES_MAX, FEE_ACCOUNT, PENDING_TRANSFERS_MAX, PendingTransfer, Problem,
    ShowBalances, SupplyView,
};
use lockstep_core::{ASSETS_MAX, StateMachine, inspect};
use lockstep_pipeline::queries::{EngineQueries, PAGE_ENTRIES, PAGE_SCAN};
use lockstep_record::{Amount, Direction, FirmId, TransferTerms};
use lockstep_runtime::notation::Decimal;

/// A firm's code; `None` for the fee account.
type Code = Option<[u8; 4]>;

/// What the engine copies: each account, followed by its balances.
enum Row {
    Account { firm: FirmId, code: Code, last_transfer_id: u64 },
    Balance(inspect::BalanceView),
}

/// A page that the engine fills in one or more queries.
struct Listing {
    /// The first id that is not read yet.
    next: u32,
    end: u32,
    rows: Vec<Row>,
    /// Empty unless the page begins with the fee account.
    assets: Vec<inspect::AssetView>,
    /// The last record when `assets` was read.
    sequence: u64,
    /// The number of rows that were read in the same query.
    rows_with_assets: usize,
}

impl Listing {
    fn new(next: u32, end: u32) -> Self {
        let rows = Vec::with_capacity(ENTRIES_MAX + ASSETS_MAX as usize);
        let assets = Vec::with_capacity(ASSETS_MAX as usize);
        Self { next, end, rows, assets, sequence: 0, rows_with_assets: 0 }
    }

    /// Copies the next accounts, and with the fee account also the supply. Runs on the engine's thread, and does not
    /// allocate.
    fn read(&mut self, machine: &StateMachine) {
        const SMALL_VENUE_IDS: u32 = ENTRIES_MAX as u32;
        let is_first = self.next == FirmId::FEES.0;
        // A longer query is worth its delay only if it can reach all firms.
        let (ids, rows_max) = if is_first && machine.firm_of(SMALL_VENUE_IDS).is_none() {
            (SMALL_VENUE_IDS, ENTRIES_MAX)
        } else {
            (PAGE_SCAN, ENTRIES_MAX.min(self.rows.len() + PAGE_ENTRIES))
        };
        let end = self.next.saturating_add(ids).min(self.end);
        while self.next < end && self.rows.len() < rows_max {
            copy_account(machine, FirmId(self.next), &mut self.rows);
            self.next += 1;
        }
        if is_first {
            self.assets.extend(machine.assets());
            self.sequence = machine.last_sequence().0;
            self.rows_with_assets = self.rows.len();
        }
    }

    fn supply(&self, has_all_accounts: bool) -> SupplyView {
        let view = |it: &inspect::AssetView| AssetSupply {
            asset: it.asset.to_string(),
            total: decimal(it.supply.0),
            sum: (it.sum != it.supply).then(|| decimal(it.sum.0)),
        };
        SupplyView {
            sequence: self.sequence,
            // A firm is never deleted, so the ids in which later queries found none had no balance earlier either.
            consistent: has_all_accounts && self.rows.len() == self.rows_with_assets,
            assets: self.assets.iter().map(view).collect(),
        }
    }
}

/// The accounts from the id `first` on. A page has whole accounts, and ends after about [`ENTRIES_MAX`] balances.
pub async fn accounts(queries: &EngineQueries, show: &ShowBalances, first: u32) -> Result<Page<AccountView>, Problem> {
    let (first, last) = match &show.firm {
        Some(firm) if firm.is_fee_account() => (FirmId::FEES.0, FirmId::FEES.0),
        Some(firm) => firm_id(queries, firm).await.map(|id| (id, id))?,
        None => (first, capacity(queries).await?.firms_max),
    };
    // The ids come from the client and can be as high as `u32::MAX`, so the sums saturate.
    let mut listing = Listing::new(first, first.saturating_add(PAGE_IDS_MAX).min(last.saturating_add(1)));
    while listing.next < listing.end && listing.rows.len() < ENTRIES_MAX {
        listing = queries.ask(listing, |machine, listing| listing.read(machine)).await.ok_or_else(timed_out)?;
    }
    let next = (listing.next <= last).then_some(listing.next);
    let mut entries = account_views(&listing.rows);
    if !listing.assets.is_empty() {
        let has_all_accounts = show.firm.is_none() && next.is_none();
        entries[0].supply = Some(listing.supply(has_all_accounts));
    }
    match &show.firm {
        Some(firm) if entries.is_empty() => return Err(not_found(format!("no firm {firm}"))),
        Some(_) => {}
        None => entries.retain(|it| it.last_transfer_id != 0 || !it.balances.is_empty() || it.supply.is_some()),
    }
    Ok(Page { entries, next })
}

fn copy_account(machine: &StateMachine, firm: FirmId, rows: &mut Vec<Row>) {
    let code = machine.firm_of(firm.0).map(|it| it.code);
    if code.is_some() || firm == FirmId::FEES {
        let last_transfer_id = machine.transfers(firm).last().map_or(0, |it| it.terms.id);
        rows.push(Row::Account { firm, code, last_transfer_id });
        rows.extend(machine.balances_of(firm).map(Row::Balance));
    }
}

fn account_views(rows: &[Row]) -> Vec<AccountView> {
    let mut accounts = Vec::new();
    for row in rows {
        match row {
            Row::Account { firm, code, last_transfer_id } => accounts.push(AccountView {
                firm: firm.0,
                firm_code: account_name(*code),
                last_transfer_id: *last_transfer_id,
                balances: Vec::new(),
                transfer: None,
                supply: None,
            }),
            Row::Balance(balance) => {
                accounts.last_mut().expect("an account precedes its balances").balances.push(balance_view(balance));
            }
        }
    }
    accounts
}

pub fn balance_view(balance: &inspect::BalanceView) -> BalanceView {
    BalanceView {
        asset: balance.asset.to_string(),
        total: decimal(balance.total.0),
        held: decimal(balance.held.0),
        available: decimal(balance.total.0 - balance.held.0),
    }
}

/// The transfers that await a second operator, at one moment.
pub struct PendingTransfers {
    /// Each transfer, with the codes of the first firm and of any payee.
    listed: Vec<(TransferTerms, Code, Code)>,
    count: usize,
}

impl PendingTransfers {
    pub fn new() -> Self {
        Self { listed: Vec::with_capacity(PENDING_TRANSFERS_MAX), count: 0 }
    }

    /// May run on the engine's thread, and does not allocate.
    pub fn read(&mut self, machine: &StateMachine) {
        let code = |firm: FirmId| machine.firm_of(firm.0).map(|it| it.code);
        self.count = machine.unconfirmed_transfers().len();
        for terms in machine.unconfirmed_transfers().take(PENDING_TRANSFERS_MAX) {
            self.listed.push((terms, code(terms.firm), terms.payee.and_then(code)));
        }
    }

    pub fn views(&self) -> Vec<PendingTransfer> {
        let mut views = Vec::new();
        for &(terms, code, payee_code) in &self.listed {
            let (from, to) = match (terms.direction, terms.payee) {
                (Direction::Deposit | Direction::BookedCredit, _) => (None, Some(account_name(code))),
                (Direction::Withdrawal, None) | (Direction::BookedDebit, _) => (Some(account_name(code)), None),
                (Direction::Withdrawal, Some(_)) => (Some(account_name(code)), Some(account_name(payee_code))),
            };
            let amount = terms.amount.to_string();
            let asset = terms.asset.to_string();
            let booking = terms.direction.is_booking();
            views.push(PendingTransfer { firm: terms.firm.0, id: terms.id, from, to, amount, asset, booking });
        }
        views
    }

    /// The number of pending transfers beyond the listed ones. `None` if all are listed.
    pub fn unlisted(&self) -> Option<u64> {
        let unlisted = self.count - self.listed.len();
        (unlisted != 0).then_some(unlisted as u64)
    }
}

fn account_name(code: Code) -> String {
    code.map_or_else(|| FEE_ACCOUNT.to_owned(), |code| text(&code))
}

/// `units` are those of [`Amount`].
fn decimal(units: u128) -> Decimal {
    Decimal::new(units.cast_signed(), -(Amount::DECIMALS as i8)).trimmed()
}
