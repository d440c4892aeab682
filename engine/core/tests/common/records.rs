//! Commands as values, and their encoding as log records.

use super::*;

/// One record as a value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Command {
    pub session: u32,
    pub epoch: u32,
    pub request: Request,
    /// Tag, policy, value.
    pub parts: Vec<(u16, Policy, Vec<u8>)>,
}

macro_rules! requests {
    ($($kind:ident)*) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Request {
            $( $kind($kind), )*
        }
        $( impl From<$kind> for Request {
            fn from(body: $kind) -> Self {
                Self::$kind(body)
            }
        } )*
        impl Command {
            /// Decodes the command in a record.
            pub fn of(record: &Record<'_>) -> Self {
                let header = record.header();
                let request = $( if let Some(body) = record.body::<$kind>() {
                    Request::$kind($kind::from_archived(body))
                } else )* {
                    panic!("no command has the kind {:?}", header.kind)
                };
                let parts = record.parts();
                Self {
                    session: header.source.session.0,
                    epoch: header.source.epoch.0,
                    request,
                    parts: parts.map(|part| (part.tag.0, part.policy, part.value.to_vec())).collect(),
                }
            }

            /// Appends the record's bytes.
            pub fn write(&self, out: &mut Records) {
                let source = Source {
                    session: SessionId(self.session),
                    epoch: ConnectionEpoch(self.epoch),
                    gateway: Gateway(GATEWAY),
                };
                let mut bytes = [0; RECORD_LENGTH_MAX];
                let mut writer = match &self.request {
                    $( Request::$kind(body) => RecordWriter::new(&mut bytes, source, body), )*
                };
                for (tag, policy, value) in &self.parts {
                    writer.part(PartTag(*tag), *policy, value);
                }
                let length = writer.finish();
                out.push(&bytes[..length]);
            }
        }
    };
}

requests! {
    Login Logout Disconnect EnterOrder ReplaceOrder CancelOrder ModifyOrder MassCancel DisableEntry
    EnableEntry AccountQuery SetBounds DefineFirm DefineSession DefineInstrument DayOpen DayClose
    DayRoll SetInstrumentState
    SetEntryState OperatorMassCancel OperatorCancel OperatorDisconnect BreakTrade SetLimits SetRates SetThrottle SetProtection
    ResetProtection SetPosition RetireInstrument SettleInstrument SetRiskBounds SetGrace Handover
    StartAuction SetSchedule SetReferencePrice SetDayTimes ActivateFeature RevertFeature
    FinaliseFeature SetMembers ReportMember ClusterCommand
    ConfirmFeature SetFeatureOperators SkipRecord SetProtocolLevel StartTimeline SetCalendar
    CommitDefinition Resume StartCancelOnly DefineRule Transfer SetPrecision SetFirmDefaults CancelTransfer SetRuleFields
}

pub const GATEWAY: u16 = 3;

/// Record bytes, 8-aligned as in a log buffer.
#[derive(Clone, Default)]
pub struct Records {
    words: Vec<u64>,
    pub count: u32,
}

impl Records {
    /// Parses the records in these bytes.
    pub fn of(bytes: &[u8], count: u32) -> Self {
        let mut records = Self::default();
        records.push(bytes);
        records.count = count;
        records
    }

    pub fn commands(&self) -> Vec<Command> {
        self.with(|mut rest| {
            let mut next = || {
                let (record, after) = Record::parse(rest).unwrap();
                rest = after;
                Command::of(&record)
            };
            (0..self.count).map(|_| next()).collect()
        })
    }

    pub fn push(&mut self, record: &[u8]) {
        let words = record.as_chunks().0.iter().map(|word| u64::from_ne_bytes(*word));
        self.words.extend(words);
        self.count += 1;
    }

    /// Calls the closure with an 8-aligned copy of the bytes.
    #[allow(clippy::disallowed_methods, reason = "aligns a buffer")]
    pub fn with<T>(&self, f: impl FnOnce(&[u8]) -> T) -> T {
        let length = self.words.len() * 8;
        let mut buffer = vec![0u8; length + 8];
        let at = buffer.as_ptr().align_offset(8);
        for (word, bytes) in self.words.iter().zip(buffer[at..].as_chunks_mut().0) {
            *bytes = word.to_ne_bytes();
        }
        f(&buffer[at..at + length])
    }
}

/// A client or operator command without options.
pub fn command(session: u32, epoch: u32, request: impl Into<Request>) -> Command {
    Command { session, epoch, request: request.into(), parts: Vec::new() }
}

pub fn operator(request: impl Into<Request>) -> Command {
    command(0, 0, request)
}

/// The membership of a new cluster, in which all nodes are voters.
pub fn members(voters: [u64; 7]) -> Command {
    operator(SetMembers::with_voters(voters))
}

impl Command {
    /// The record's bytes, 8-aligned.
    pub fn with_bytes<T>(&self, f: impl FnOnce(&[u8]) -> T) -> T {
        let mut records = Records::default();
        self.write(&mut records);
        records.with(f)
    }

    /// Adds an option as the order entry agent would.
    pub fn option(mut self, tag: PartTag, value: impl AsRef<[u8]>) -> Self {
        let assigned = matches!(tag.0, 1..=7 | 9..=18 | 22..=28);
        let policy = if tag.0 < 200 && !assigned { Policy::Ignore } else { Policy::Reject };
        self.parts.push((tag.0, policy, value.as_ref().to_vec()));
        self
    }
}
