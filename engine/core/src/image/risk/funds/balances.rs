//! The section `Funds`: the assets with their balances, each instrument's funding, and the stored transfers. Holds are
//! not stored; loading calculates them again. If the ledger has stopped the venue, the section ends with the running
//! sums that differ from their supply. A load must not calculate those, or a node that has restarted could stop alone.

use crate::image::Loaded;
use crate::image::definition::directory::walk_currency;
use crate::image::walk::{Reader, Walk, Writer, walk_flags};
use crate::state::machine::StateMachine;
use crate::state::risk::funds::is_fundable;
use alloc::vec::Vec;

use lockstep_record::{Amount, Currency, FirmId, Funding, Locate};

impl StateMachine {
    pub(crate) fn write_funds(&self, writer: &mut Writer<'_>) {
        let ledger = &self.risk.ledger;
        writer.put(ledger.assets().len() as u32);
        for (mut code, mut totals) in ledger.assets() {
            walk_currency(writer, &mut code);
            writer.u128(&mut totals.supply);
            let used = || ledger.holders(code).filter(|(_, balance)| balance.total != 0);
            writer.put(used().count() as u32);
            for (firm, balance) in used() {
                writer.put(firm.0);
                writer.u128(&mut { balance.total });
            }
        }
        for id in self.instruments.defined() {
            walk_flags(writer, [&mut ledger.is_funded(id), &mut self.has_quote_fees(id)]);
            self.write_funding(id, writer);
        }
        self.write_transfers(writer);
        if self.is_stopped_by_ledger() || self.is_suspended_for_ledger() {
            writer.flag(&mut self.is_suspended_for_ledger());
            let differing = || ledger.assets().filter(|(_, totals)| totals.differ());
            writer.put(differing().count() as u32);
            for (mut code, mut totals) in differing() {
                walk_currency(writer, &mut code);
                writer.u128(&mut totals.sum);
            }
        }
    }

    /// Writes nothing unless the instrument is funded.
    pub(crate) fn write_funding(&self, id: Locate, writer: &mut Writer<'_>) {
        if let Some(funding) = self.risk.ledger.funding(id) {
            writer.bytes(&mut funding.to_bytes());
            if funding.quote_fee_max != 0 {
                writer.put(funding.quote_fee_max);
            }
        }
    }

    /// Writes an account's balances and holds for a page. Writes nothing if it has none.
    pub(crate) fn write_balances(&self, firm: FirmId, writer: &mut Writer<'_>) {
        for (mut code, mut balance) in self.risk.ledger.balances_of(firm) {
            walk_currency(writer, &mut code);
            writer.u128(&mut balance.total);
            writer.u128(&mut balance.held);
        }
    }

    /// The firms and the instruments must have been read.
    pub(crate) fn read_funds(&mut self, reader: &mut Reader<'_>) -> Loaded {
        self.read_assets(reader)?;
        let instruments: Vec<Locate> = self.instruments.defined().collect();
        for id in instruments {
            self.read_funding(id, reader)?;
        }
        self.read_transfers(reader)?;
        if self.features.corrections_0_5 { self.read_running_sums(reader) } else { Ok(()) }
    }

    fn read_running_sums(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let ledger = &mut self.risk.ledger;
        for (code, totals) in Vec::from_iter(ledger.assets()) {
            ledger.load_sum(code, totals.supply);
        }
        if reader.remaining() == 0 {
            return Ok(());
        }
        let mut is_for_ledger = false;
        reader.flag(&mut is_for_ledger);
        let mut last = Currency::NONE;
        for _ in 0..reader.get()? {
            let mut code = Currency::NONE;
            let mut sum = 0;
            walk_currency(reader, &mut code);
            reader.u128(&mut sum);
            reader.check()?;
            if code <= last || !ledger.has_asset(code) || sum == ledger.supply(code).0 {
                return Err(reader.invalid("a running sum is out of order, has no asset, or equals the supply"));
            }
            ledger.load_sum(code, sum);
            last = code;
        }
        match &mut self.suspension {
            Some(suspension) if is_for_ledger || ledger.has_mismatch() => suspension.is_for_ledger = is_for_ledger,
            _ => return Err(reader.invalid("the ledger has stopped a venue that is not suspended, or has no cause")),
        }
        Ok(())
    }

    fn read_assets(&mut self, reader: &mut Reader<'_>) -> Loaded {
        let count = reader.get()?;
        // Before the first `SetBounds`, not even the fee account exists.
        if count > self.risk.bounds.assets_max || (count != 0 && self.bounds.firms_max == 0) {
            return Err(reader.invalid("there are too many assets"));
        }
        // `Currency::NONE` sorts before every code.
        let mut last = Currency::NONE;
        for _ in 0..count {
            let mut code = Currency::NONE;
            let mut supply = Amount::ZERO;
            let mut totals = Vec::new();
            walk_currency(reader, &mut code);
            reader.u128(&mut supply.0);
            for _ in 0..reader.get()? {
                let firm = FirmId(reader.get()?);
                let mut total = Amount::ZERO;
                reader.u128(&mut total.0);
                reader.check()?;
                let is_sorted = totals.last().is_none_or(|(before, _)| *before < firm);
                if !is_sorted || !self.is_account(firm) || total == Amount::ZERO {
                    return Err(reader.invalid("a balance is out of order, is 0 or has an undefined firm"));
                }
                totals.push((firm, total));
            }
            if code <= last {
                return Err(reader.invalid("assets are not sorted by code"));
            }
            self.risk.ledger.load_asset(code, supply, &totals);
            last = code;
        }
        Ok(())
    }

    fn read_funding(&mut self, id: Locate, reader: &mut Reader<'_>) -> Loaded {
        let mut is_funded = false;
        let mut bytes = [0; 8];
        let mut has_quote_fees = false;
        walk_flags(reader, [&mut is_funded, &mut has_quote_fees]);
        if !is_funded && !has_quote_fees {
            return reader.check();
        }
        reader.bytes(&mut bytes);
        let quote_fee_max = if has_quote_fees { reader.get()? } else { 0 };
        reader.check()?;
        if has_quote_fees && (!is_funded || quote_fee_max == 0 || !self.features.corrections_0_3) {
            return Err(reader.invalid("quote_fee_max is 0, or lacks its feature or a funded instrument"));
        }
        let ledger = &mut self.risk.ledger;
        let data = &self.directory.get(id).data;
        let has_assets = ledger.has_asset(data.base_currency) && ledger.has_asset(data.quote_currency);
        let is_spot =
            !self.instruments.get(id).grid().is_signed() && self.instruments.phase(id).contract.expires_at.is_none();
        let funding = Funding::from_bytes(bytes, quote_fee_max).filter(|funding| is_fundable(data, funding));
        if funding.is_none() || !has_assets || !is_spot {
            return Err(
                reader.invalid("a funded instrument has an invalid fee or an unknown asset, or cannot be funded")
            );
        }
        ledger.set_funding(id, self.instruments.id(id), data, funding, &mut || ());
        Ok(())
    }
}
