//! Applies batches to a state machine and reloads it from its image.

use super::*;

/// An image in memory, section by section.
#[derive(Default, PartialEq, Eq)]
pub struct SavedImage(pub Vec<(Section, Vec<u8>)>);

impl ImageSink for SavedImage {
    fn section(&mut self, section: Section) {
        self.0.push((section, Vec::new()));
    }
    fn bytes(&mut self, bytes: &[u8]) {
        self.0.last_mut().unwrap().1.extend_from_slice(bytes);
    }
}

impl SavedImage {
    pub fn of(machine: &StateMachine) -> Self {
        let mut image = Self::default();
        machine.write_image(&mut image);
        image
    }
}

/// The machine and its log position. Each `send` applies one batch.
pub struct Driver {
    pub machine: StateMachine,
    pub timestamp: u64,
    pub index: u64,
    pub term: u64,
    /// Arbitrary bytes that are passed as the next batch, for prefetching.
    pub next_batch: Vec<u8>,
    /// All batches so far, if the test needs them.
    pub log: Option<Vec<(BatchInfo, Records)>>,
}

impl Driver {
    /// Creates a driver that retains its log.
    pub fn logging() -> Self {
        Self { log: Some(Vec::new()), ..Self::default() }
    }
}

impl Default for Driver {
    fn default() -> Self {
        Self {
            machine: StateMachine::new(Capacity::default()),
            timestamp: 0,
            index: 0,
            term: 1,
            next_batch: Vec::new(),
            log: None,
        }
    }
}

impl Driver {
    pub fn batch(&mut self, kind: BatchKind, record_count: u32) -> BatchInfo {
        self.index += 1;
        self.timestamp += 1;
        BatchInfo {
            kind,
            term: Term(self.term),
            index: LogIndex(self.index),
            first_sequence: Sequence(self.machine.last_sequence().0 + 1),
            record_count,
            timestamp: Timestamp(self.timestamp),
            feature_set_version: 0,
        }
    }

    fn note(&mut self, batch: &BatchInfo, records: &Records) {
        if let Some(log) = &mut self.log {
            log.push((*batch, records.clone()));
        }
    }

    pub fn try_apply(&mut self, kind: BatchKind, records: &Records) -> Result<Vec<Output>, ApplyError> {
        let batch = self.batch(kind, records.count);
        self.note(&batch, records);
        let mut output = Recorder::default();
        records.with(|bytes| self.machine.apply_with_prefetch(&batch, bytes, &self.next_batch, &mut output))?;
        Ok(output.0)
    }

    /// Applies the commands as one batch, 1 ns after the previous one. Returns the events.
    pub fn send(&mut self, commands: &[Command]) -> Vec<Output> {
        let mut records = Records::default();
        for command in commands {
            command.write(&mut records);
        }
        let output = self.try_apply(BatchKind::Commands, &records).unwrap();
        self.machine.check_invariants().unwrap();
        output
    }

    /// Applies the commands as one batch. Returns the events at the start of the batch, then those
    /// of each command.
    pub fn send_by_record(&mut self, commands: &[Command]) -> Result<Vec<Vec<Output>>, String> {
        let mut records = Records::default();
        for command in commands {
            command.write(&mut records);
        }
        let batch = self.batch(BatchKind::Commands, records.count);
        self.note(&batch, &records);
        let mut output = ByRecord(vec![Recorder::default()]);
        let applied =
            records.with(|bytes| self.machine.apply_with_prefetch(&batch, bytes, &self.next_batch, &mut output));
        applied.map_err(|error| error.to_string())?;
        let whole = self.machine.check_invariants();
        whole.map_err(|error| format!("{error}, after {commands:?}"))?;
        Ok(output.0.into_iter().map(|output| output.0).collect())
    }

    /// Replaces the machine with one loaded from its image. The loaded machine must write an
    /// identical image.
    pub fn reload(&mut self) -> Result<(), String> {
        let image = SavedImage::of(&self.machine);
        let sections: Vec<_> = image.0.iter().map(|(tag, bytes)| (*tag, &bytes[..])).collect();
        let capacity = Capacity::default();
        let loaded = StateMachine::load_image(capacity, &sections).map_err(|e| e.to_string())?;
        let hashes = loaded.state_hash() == self.machine.state_hash();
        if !hashes || SavedImage::of(&loaded) != image {
            return Err(format!("batch {}: the loaded state differs", self.index));
        }
        self.machine = loaded;
        Ok(())
    }

    /// Returns a copy of the machine, loaded from its image.
    pub fn copy(&self) -> Self {
        let image = SavedImage::of(&self.machine);
        let sections: Vec<_> = image.0.iter().map(|(tag, b)| (*tag, &b[..])).collect();
        Self {
            machine: StateMachine::load_image(Capacity::default(), &sections).unwrap(),
            next_batch: Vec::new(),
            log: None,
            ..*self
        }
    }

    pub fn term_start(&mut self) -> Vec<Output> {
        self.term += 1;
        self.try_apply(BatchKind::TermStart, &Records::default()).unwrap()
    }

    /// Begins a term after possible data loss. Order references and match numbers continue at `first`.
    pub fn start_timeline(&mut self, timeline: u32, first: u64) -> Vec<Output> {
        let mut records = Records::default();
        operator(StartTimeline { first_reference: first, first_match: first, timeline, _reserved: 0 })
            .write(&mut records);
        self.term += 1;
        let output = self.try_apply(BatchKind::TermStart, &records).unwrap();
        self.machine.check_invariants().unwrap();
        output
    }

    /// Begins a term in which overdue auctions do not uncross.
    pub fn term_start_after_outage(&mut self) -> Vec<Output> {
        self.term += 1;
        self.try_apply(BatchKind::TermStartAfterOutage, &Records::default()).unwrap()
    }
}

/// Sends an operator's command. Returns why it was refused, if it was.
pub fn refusal(driver: &mut Driver, command: Command) -> Option<Refusal> {
    let request = command.option(PartTag::OPERATOR_REQUEST, 7u64.to_le_bytes());
    match driver.send(&[request]).last() {
        Some(Output::Control(Control::OperatorResult { refusal, .. })) => *refusal,
        other => panic!("no result: {other:?}"),
    }
}
