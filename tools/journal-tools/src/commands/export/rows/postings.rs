//! Writes the table `ledger`. For each account and asset, the changes add up to the balance.

use super::super::table::{Cell, Table};
use super::definitions::Definitions;
use super::{Location, Out};
use lockstep_admin_api::protocol::FEE_ACCOUNT;
use lockstep_core::StateMachine;
use lockstep_record::event::{Posting, PostingKind};
use lockstep_record::{Amount, Currency, FirmId, TransferTerms};
use lockstep_runtime::notation::Decimal;
use std::collections::BTreeMap;

/// The cause of a row.
#[derive(Clone, Copy, Default)]
pub struct Cause {
    pub transfer: Option<TransferTerms>,
    pub match_number: Option<u64>,
    pub symbol: Option<[u8; 8]>,
}

#[derive(Debug, Default)]
pub struct Postings {
    /// The balances by firm id and asset. The selection can begin inside a batch, where no state is at hand.
    balances: BTreeMap<(u32, Currency), Amount>,
}

impl Postings {
    /// Loads the balances from a state.
    pub fn take(&mut self, machine: &StateMachine) {
        self.balances = machine.balances().map(|it| ((it.firm.0, it.asset), it.total)).collect();
    }

    /// Writes the opening balances, where the selection begins.
    pub fn open(&self, location: &Location, definitions: &Definitions, out: &mut Out) {
        for (&(firm, asset), &total) in &self.balances {
            let firm = FirmId(firm);
            let change = total.0.cast_signed();
            if change != 0 {
                let posting = Posting { firm, asset, kind: PostingKind::Deposit, change, total };
                row("opening", &posting, &Cause::default(), location, definitions, out);
            }
        }
    }

    pub fn post(
        &mut self,
        posting: &Posting,
        cause: &Cause,
        location: &Location,
        definitions: &Definitions,
        out: &mut Out,
    ) {
        let before = self.balances.insert((posting.firm.0, posting.asset), posting.total).unwrap_or(Amount::ZERO);
        if !out.selects(location) {
            return;
        }
        let kind = match posting.kind {
            PostingKind::Deposit => "deposit",
            PostingKind::Withdrawal => "withdrawal",
            PostingKind::Transfer => "transfer",
            PostingKind::Trade => "trade",
            PostingKind::Fee => "fee",
            PostingKind::Booking => "booking",
        };
        let expected = Amount(before.0.wrapping_add_signed(posting.change));
        row(kind, &Posting { total: expected, ..*posting }, cause, location, definitions, out);
        if posting.total != expected {
            // Only a wrong release gets here. This row shows which account has the money that it has invented or lost.
            let change = posting.total.0.wrapping_sub(expected.0).cast_signed();
            row("unexplained", &Posting { change, ..*posting }, cause, location, definitions, out);
        }
    }
}

fn row(kind: &str, posting: &Posting, cause: &Cause, location: &Location, definitions: &Definitions, out: &mut Out) {
    let code = definitions.firm_code(posting.firm);
    let cells = [
        posting.firm.0.into(),
        if posting.firm == FirmId::FEES { FEE_ACCOUNT.into() } else { (&code).into() },
        posting.asset.as_str().into(),
        kind.into(),
        amount_cell(posting.change),
        amount_cell(posting.total.0.cast_signed()),
        cause.transfer.map(|terms| terms.id).into(),
        cause.match_number.into(),
        cause.symbol.as_ref().into(),
        cause.transfer.map(|terms| u64::from(terms.series)).into(),
    ];
    out.row(Table::Ledger, location, &cells);
}

/// `units` are those of [`Amount`].
pub fn amount_cell(units: i128) -> Cell<'static> {
    Decimal::new(units, -(Amount::DECIMALS as i8)).trimmed().into()
}
