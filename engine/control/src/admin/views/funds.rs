//! Shows the balances of firms and of the fee account.

use super::risk::firm_id;
use super::{PAGE_IDS_MAX, Page, capacity, not_found, text, timed_out};
use lockstep_api::admin::protocol::{AccountView, BalanceView, ENTRIES_MAX, FEE_ACCOUNT, Problem, ShowBalances};
use lockstep_core::{ASSETS_MAX, StateMachine, inspect};
use lockstep_pipeline::queries::{EngineQueries, PAGE_ENTRIES, PAGE_SCAN};
use lockstep_record::{Amount, FirmId};
use lockstep_runtime::notation::Decimal;

/// What the engine copies: each account, followed by its balances.
enum Row {
    Account { firm: FirmId, code: Option<[u8; 4]>, last_transfer_id: u64 },
    Balance(inspect::BalanceView),
}

/// The accounts from the id `first` on. A page has whole accounts, and ends after about [`ENTRIES_MAX`] balances.
pub async fn accounts(queries: &EngineQueries, show: &ShowBalances, first: u32) -> Result<Page<AccountView>, Problem> {
    let (mut next, last) = match &show.firm {
        Some(firm) if firm.is_fee_account() => (FirmId::FEES.0, FirmId::FEES.0),
        Some(firm) => firm_id(queries, firm).await.map(|id| (id, id))?,
        None => (first, capacity(queries).await?.firms_max),
    };

    let page_end = next.saturating_add(PAGE_IDS_MAX).min(last.saturating_add(1));
    let mut rows = Vec::new();
    while next < page_end && rows.len() < ENTRIES_MAX {
        let read = move |machine: &StateMachine, (rows, id): &mut (Vec<Row>, u32)| {
            // Each account costs a lookup for every asset.
            let firms = (PAGE_SCAN / machine.assets().count().max(1) as u32).max(1);
            let end = id.saturating_add(firms).min(page_end);
            while *id < end && rows.len() < PAGE_ENTRIES {
                copy_account(machine, FirmId(*id), rows);
                *id += 1;
            }
        };
        let copied = queries.ask((Vec::with_capacity(PAGE_ENTRIES + ASSETS_MAX), next), read).await;
        let (more, reached) = copied.ok_or_else(timed_out)?;
        rows.extend(more);
        next = reached;
    }
    let mut entries = account_views(&rows);
    match &show.firm {
        Some(firm) if entries.is_empty() => return Err(not_found(format!("no firm {firm}"))),
        Some(_) => {}
        None => entries.retain(|it| it.last_transfer_id != 0 || !it.balances.is_empty()),
    }
    Ok(Page { entries, next: (next <= last).then_some(next) })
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
                firm_code: code.map_or_else(|| FEE_ACCOUNT.to_owned(), |code| text(&code)),
                last_transfer_id: *last_transfer_id,
                balances: Vec::new(),
                transfer: None,
            }),
            Row::Balance(balance) => {
                accounts.last_mut().expect("an account precedes its balances").balances.push(balance_view(balance));
            }
        }
    }
    accounts
}

pub fn balance_view(balance: &inspect::BalanceView) -> BalanceView {
    let decimal = |units: u128| Decimal::new(units.cast_signed(), -(Amount::DECIMALS as i8)).trimmed();
    BalanceView {
        asset: balance.asset.to_string(),
        total: decimal(balance.total.0),
        held: decimal(balance.held.0),
        available: decimal(balance.total.0 - balance.held.0),
    }
}
