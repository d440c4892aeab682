//! Which drop copy sessions receive the orders of a firm.

use crate::StreamId;
use lockstep_core::inspect::SessionView;
use lockstep_core::{DropCopy, StateMachine};
use lockstep_record::command::ArchivedDefineSession;
use lockstep_record::{FirmId, PartTag, Record};

/// The firms whose orders one stream carries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entitlement {
    pub stream: StreamId,
    /// False if the stream's only reports are funded executions.
    pub has_orders: bool,
    /// [`DropCopy::Funds`] is stored as [`DropCopy::Venue`] without `has_orders`.
    scope: DropCopy,
    /// Sorted and unique. Empty unless the scope is [`DropCopy::Firms`].
    firms: Vec<FirmId>,
}

impl Entitlement {
    fn new(session: u32, scope: DropCopy, firms: impl Iterator<Item = FirmId>) -> Self {
        let mut firms: Vec<_> = firms.filter(|_| scope == DropCopy::Firms).collect();
        firms.sort_unstable();
        firms.dedup();
        let has_orders = scope != DropCopy::Funds;
        let scope = if has_orders { scope } else { DropCopy::Venue };
        Self { stream: StreamId(session), has_orders, scope, firms }
    }

    fn of_view(machine: &StateMachine, view: &SessionView) -> Option<Self> {
        let permitted = machine.session_permitted_firms(view.session);
        let firms = permitted.iter().copied().chain([view.firm]);
        Some(Self::new(view.session.0, view.drop_copy?, firms))
    }

    /// `None` if the record, which the state machine has accepted, defines an order entry session.
    pub fn of_record(record: &Record<'_>, body: &ArchivedDefineSession) -> Option<Self> {
        let scope = DropCopy::from_u8(record.parts().find(PartTag::DROP_COPY)?.u8()?)?;
        let permitted = record.parts().filter(|part| part.tag == PartTag::PERMITTED_FIRM);
        let firms = permitted.filter_map(|part| part.u32()).chain([body.firm.to_native()]);
        Some(Self::new(body.session.to_native(), scope, firms.map(FirmId)))
    }

    pub fn covers(&self, firm: FirmId) -> bool {
        self.scope == DropCopy::Venue || self.firms.binary_search(&firm).is_ok()
    }

    pub fn covers_orders(&self, firm: FirmId) -> bool {
        self.has_orders && self.covers(firm)
    }
}

/// The entitlements that have a stream, indexed so that an event visits only its recipients.
#[derive(Debug, Default)]
pub(super) struct Entitlements {
    /// By stream id.
    all: Vec<Entitlement>,
    /// Positions in `all` of those that cover every firm.
    of_venue: Vec<usize>,
    /// By firm id: positions in `all` of those that name the firm.
    by_firm: Vec<Vec<usize>>,
}

impl Entitlements {
    pub fn read(machine: &StateMachine) -> Self {
        let all = machine.sessions().filter_map(|view| Entitlement::of_view(machine, &view));
        Self::new(all.collect())
    }

    fn new(mut all: Vec<Entitlement>) -> Self {
        all.retain(|it| it.scope.has_stream());
        let mut of_venue = Vec::new();
        let mut by_firm = Vec::<Vec<usize>>::new();
        for (at, entitlement) in all.iter().enumerate() {
            if entitlement.scope == DropCopy::Venue {
                of_venue.push(at);
            }
            for firm in entitlement.firms.iter().map(|firm| firm.0 as usize) {
                by_firm.resize_with(by_firm.len().max(firm + 1), Vec::new);
                by_firm[firm].push(at);
            }
        }
        Self { all, of_venue, by_firm }
    }

    /// Removes from a stream's entitlement what its new definition does not cover. It adds nothing.
    pub fn narrow(&mut self, new: &Entitlement) {
        let Some(old) = self.all.iter_mut().find(|it| it.stream == new.stream) else {
            return;
        };
        old.has_orders &= new.has_orders;
        if old.scope == DropCopy::Venue || new.scope == DropCopy::Off {
            old.scope = new.scope;
            old.firms.clone_from(&new.firms);
        } else {
            old.firms.retain(|firm| new.covers(*firm));
        }
        *self = Self::new(std::mem::take(&mut self.all));
    }

    pub fn all(&self) -> &[Entitlement] {
        &self.all
    }

    pub fn find(&self, stream: StreamId) -> Option<&Entitlement> {
        self.all.iter().find(|it| it.stream == stream)
    }

    pub fn covering(&self, firm: FirmId) -> impl Iterator<Item = &Entitlement> {
        let named = self.by_firm.get(firm.0 as usize).into_iter().flatten();
        named.chain(&self.of_venue).map(|at| &self.all[*at])
    }

    pub fn is_covered(&self, firm: FirmId) -> bool {
        self.covering(firm).next().is_some()
    }
}
