//! Whose rows a query reads: those of its own key, or for a read-only key those of its firm's keys (decision 0174).
//!
//! **Invariant:** only the venue decides which keys a firm has. Rows are used only if they were stored for that session
//! id and user on the venue's timeline, because a lost key's id and name can go to another firm.

use super::tables::{Tables, Usage};
use crate::trading::history::{Firm, Gap, Owner, Progress, timeline};
use lockstep_record::ouch::{api_key, flag};
use lockstep_wire::ouch::outbound::FirmSession;
use redb::{Error, ReadableTable};

/// One key's part of a query.
pub struct Source {
    /// The session id under which its rows are stored. `None` if it has none that can be used.
    pub session: Option<u32>,
    pub progress: Progress,
    pub usage: Usage,
    /// `None` if the file has all that the key has done. Otherwise its live rows may have changed or ended.
    pub absence: Option<Absence>,
    /// False if the venue has reported that the key has no open order.
    pub may_have_open_orders: bool,
}

/// What the file lacks of a key that has not caught up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Absence {
    /// The key can still catch up, or has open orders, so anything from this time on may be missing.
    Open { user: [u8; 6], since_ns: u64 },
    /// The key is revoked and has no open order, so nothing is missing after this gap.
    Closed(Gap),
}

impl Tables<'_> {
    /// A key that has caught up.
    pub fn own_source(&self, session: u32) -> Result<Source, Error> {
        let progress = self.progress_of(session)?.unwrap_or_default();
        let usage = self.usage_of(session);
        Ok(Source { session: Some(session), progress, usage, absence: None, may_have_open_orders: true })
    }

    /// The keys of a firm.
    pub fn firm_sources(&mut self, firm: &Firm) -> Result<Vec<Source>, Error> {
        let mut sources = Vec::new();
        for listed in &firm.sessions {
            let owner = Owner { session_id: listed.session_id, user: listed.user };
            let stored = self.progress_of(owner.session_id)?.filter(|progress| progress.owner == owner);
            // A key of release 0.3.0 has no mark, so only its history shows that it is one.
            if stored.is_some() || matches!(listed.api_key, api_key::VALID | api_key::REVOKED) {
                sources.push(self.listed_source(listed, stored, firm)?);
            }
        }
        Ok(sources)
    }

    fn listed_source(&mut self, listed: &FirmSession, stored: Option<Progress>, firm: &Firm) -> Result<Source, Error> {
        let mut source = Source {
            session: None,
            progress: Progress::default(),
            usage: Usage::default(),
            absence: None,
            may_have_open_orders: listed.open_orders != 0,
        };
        let mut since_ns = Some(0);
        match stored {
            // A read-only key lacks nothing while it is away. Only the time before its history began is unknown.
            Some(mut progress)
                if listed.order_entry == flag::NO && progress.order_id_max == 0 && !progress.is_skipping() =>
            {
                progress.gaps.retain(|gap| gap.from_ns == 0);
                return Ok(Source { progress, ..source });
            }
            Some(progress) if progress.is_on_timeline_of(&firm.session_name) => {
                let has_live_orders = self.has_live_orders(listed.session_id)?;
                since_ns = progress.missing_since(listed, firm.session_name, firm.date, has_live_orders);
                source.session = Some(listed.session_id);
                source.progress = progress;
                source.usage = self.usage_of(listed.session_id);
            }
            _ => {}
        }
        let is_revoked = matches!(listed.api_key, api_key::REVOKED | api_key::NONE_REVOKED);
        source.absence = match since_ns {
            None => None,
            Some(from_ns) if is_revoked && listed.open_orders == 0 => {
                let to_ns = self.closed_at(listed, firm, &source.progress)?;
                Some(Absence::Closed(Gap { from_ns: from_ns.min(to_ns), to_ns }))
            }
            Some(since_ns) => Some(Absence::Open { user: listed.user, since_ns }),
        };
        Ok(source)
    }

    /// When a revoked key was first seen without open orders. That is stored, or its gap would grow with each query.
    fn closed_at(&mut self, listed: &FirmSession, firm: &Firm, progress: &Progress) -> Result<u64, Error> {
        let stored = self.closed.get(listed.session_id)?.map(|value| value.value());
        if let Some(((session_name, next_user_ref_num, message_count), time_ns)) = stored {
            // The key may have been replaced and used since, or a new timeline may have restored its orders. A new day
            // of a venue that closes resets the UserRefNums.
            let has_no_new_order = session_name != firm.session_name || next_user_ref_num == listed.next_user_ref_num;
            if has_no_new_order
                && message_count == progress.message_count
                && timeline(&session_name) == timeline(&firm.session_name)
            {
                return Ok(time_ns);
            }
        }
        let state = (firm.session_name, listed.next_user_ref_num, progress.message_count);
        self.closed.insert(listed.session_id, (state, firm.time_ns))?;
        self.change_count += 1;
        Ok(firm.time_ns)
    }
}
