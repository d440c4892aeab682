//! The fields of a request that come back in its reports: routing tags, Account and Parties.
//! The venue sees only a broker's Account.

use super::tag;
use crate::fields::Fields;
use crate::message::{Message, Reject};
use crate::session::ROUTING_TAGS;
use serde::{Deserialize, Serialize};

/// Limits the memory of an order.
const BYTES_MAX: usize = 1024;

/// The values of PartyRole (452) that belong to the broker itself: executing, clearing and entering firm, executing
/// trader and system, and entering trader.
const BROKER_ROLES: [&[u8]; 6] = [b"1", b"4", b"7", b"12", b"16", b"36"];

/// Tags and values as they are sent. Empty for most requests, and then without an allocation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Echo(Vec<(u32, Vec<u8>)>);

/// Each message type allows other parts, and a cancel or replace inherits each part that it omits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    Routing,
    Account,
    Parties,
}

impl Echo {
    /// The counts of the groups are not copied but counted, because an engine would reject a fill with a wrong one.
    pub fn parse(message: &Message) -> Result<Self, Reject> {
        let mut this = Self::default();
        let mut parties = None;
        let mut sub_ids = None;
        let mut bytes = 0;
        for &(tag, value) in message.fields() {
            let returned = match tag {
                tag::ACCOUNT => tag,
                tag::PARTY_ID => {
                    this.count(&mut parties, tag::NO_PARTY_IDS);
                    sub_ids = None;
                    tag
                }
                tag::PARTY_SUB_ID if parties.is_some() => {
                    this.count(&mut sub_ids, tag::NO_PARTY_SUB_IDS);
                    tag
                }
                tag::PARTY_ID_SOURCE | tag::PARTY_ROLE if parties.is_some() => tag,
                tag::PARTY_SUB_ID_TYPE if sub_ids.is_some() => tag,
                _ => match ROUTING_TAGS.iter().find(|pair| pair.0 == tag) {
                    Some(pair) => pair.1,
                    None => continue,
                },
            };
            bytes += value.len();
            if bytes > BYTES_MAX {
                return Err(Reject::value(tag));
            }
            this.0.push((returned, value.to_vec()));
        }
        Ok(this)
    }

    /// The Account of a broker's order that was learned from the venue.
    pub fn of_firm(firm: [u8; 4]) -> Self {
        Self(vec![(tag::ACCOUNT, firm.trim_ascii_end().to_vec())])
    }

    pub fn account(&self) -> Option<&[u8]> {
        self.fields(Part::Account).next().map(|field| &field.1[..])
    }

    /// Whether Parties may name a customer, and no Account does. A party without a role may be a customer.
    pub fn names_customer_only_in_parties(&self) -> bool {
        let parties = self.0.iter().filter(|(tag, _)| *tag == tag::PARTY_ID);
        let of_broker =
            self.0.iter().filter(|(tag, role)| *tag == tag::PARTY_ROLE && BROKER_ROLES.contains(&&role[..]));
        self.account().is_none() && parties.count() > of_broker.count()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Copies from `earlier` each part that this request omits.
    pub fn inherit(&mut self, earlier: &Self) {
        for part in [Part::Routing, Part::Account, Part::Parties] {
            if self.fields(part).next().is_none() {
                self.0.extend(earlier.fields(part).cloned());
            }
        }
    }

    /// [`Part::Routing`] belongs to the header, so it must be written first.
    pub fn write(&self, fields: &mut Fields, parts: &[Part]) {
        for (tag, value) in parts.iter().flat_map(|part| self.fields(*part)) {
            fields.bytes(*tag, value);
        }
    }

    fn fields(&self, part: Part) -> impl Iterator<Item = &(u32, Vec<u8>)> {
        self.0.iter().filter(move |field| Part::of(field.0) == part)
    }

    /// Adds an entry to a group. `group` has the index of its count field and that count, once it has begun.
    fn count(&mut self, group: &mut Option<(usize, u32)>, count_tag: u32) {
        let (index, count) = group.get_or_insert_with(|| {
            self.0.push((count_tag, Vec::new()));
            (self.0.len() - 1, 0)
        });
        *count += 1;
        self.0[*index].1 = count.to_string().into_bytes();
    }
}

impl Part {
    fn of(tag: u32) -> Self {
        match tag {
            tag::ACCOUNT => Self::Account,
            _ if ROUTING_TAGS.iter().any(|pair| pair.0 == tag) => Self::Routing,
            _ => Self::Parties,
        }
    }
}
