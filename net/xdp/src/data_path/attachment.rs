//! The XDP program and the AF_XDP sockets on one NIC.
//!
//! A NIC can have only one program, and a receive queue only one set of frames. So if clients and peers use the same
//! NIC, their two data paths share its attachment. They run on one thread, and each leaves the frames that are not its
//! own in the other's mailbox.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::rc::{Rc, Weak};

use crate::error::BypassError;
use crate::kernel::bpf::{Map, MapKind, Program, ProgramKind, XdpMode};
use crate::kernel::nic::{Nic, NicSettings};
use crate::kernel::program;
use crate::kernel::queue::{Queue, Received, Sizes};
use crate::preflight;
use crate::setup::Traffic;
use crate::status::BypassReport;

/// Entries that the program's map has for the connections of a second data path. A cluster has at most seven voters.
const GUEST_CONNECTIONS_MAX: u32 = 64;

thread_local! {
    /// The attachment of this thread's clients. It cannot be passed to the peers' driver, because what creates a driver
    /// is moved to this thread before either exists.
    static OF_CLIENTS: RefCell<Weak<Attachment>> = const { RefCell::new(Weak::new()) };
}

/// Frames that one data path has read for the other, in their order of arrival, each with the index of its queue.
pub(crate) type Mailbox = RefCell<VecDeque<(usize, Received)>>;

#[derive(Debug)]
pub(crate) struct Attachment {
    pub(crate) nic: Nic,
    /// The XDP link. Closing it detaches the program.
    _link: OwnedFd,
    /// The connections whose frames go to user space.
    pub(crate) registered: Map,
    _sockets: Map,
    pub(crate) queues: Vec<Rc<Queue>>,
    /// Number of entries in each receive ring.
    pub(crate) ring_length: usize,
    mode: XdpMode,
    native_refused: Option<String>,
    for_clients: Mailbox,
    for_peers: Mailbox,
}

/// Names the step of an attachment to `nic` that failed, for `map_err`.
pub(crate) fn failed(nic: &str, what: &'static str) -> impl FnOnce(io::Error) -> BypassError {
    move |source| BypassError::Attach { what, nic: nic.to_owned(), source }
}

impl Attachment {
    /// Attaches to the NIC `name`, for at most `connections_max` connections.
    pub(crate) fn new(name: &str, connections_max: u32) -> Result<Rc<Self>, BypassError> {
        let failed = |what| failed(name, what);
        let nic = Nic::named(name).map_err(failed("find the NIC"))?;
        let settings = NicSettings::of(name).unwrap_or_default();
        let registered = Map::new(MapKind::Hash, program::KEY_BYTES, connections_max + GUEST_CONNECTIONS_MAX);
        let registered = registered.map_err(failed("create a BPF map"))?;
        let sockets = Map::new(MapKind::Sockets, 4, nic.queues).map_err(failed("create a BPF map"))?;
        let chooser = program::choose_by_connection(registered.raw(), sockets.raw());
        let program = Program::load(ProgramKind::Xdp, &chooser).map_err(failed("load the XDP program"))?;
        let (link, mode, native_refused) = match program.attach(nic.index, XdpMode::Native) {
            Ok(link) => (link, XdpMode::Native, None),
            Err(error) => {
                preflight::require_whole_packets(&nic, &settings, &error)?;
                let generic = program.attach(nic.index, XdpMode::Generic);
                (generic.map_err(failed("attach the XDP program"))?, XdpMode::Generic, Some(error.to_string()))
            }
        };
        let nic_ring = settings.receive_ring.map(|(present, _)| present);
        let sizes = Sizes::new(nic.queues, nic_ring);
        let mut queues = Vec::with_capacity(nic.queues as usize);
        for index in 0..nic.queues {
            let queue = Queue::open(&nic, index, sizes).map_err(|error| {
                failed(match error.raw_os_error() {
                    Some(libc::ENOBUFS) => {
                        "lock the frames of an AF_XDP socket (raise `ulimit -l`: all processes of a user share it)"
                    }
                    _ => "open an AF_XDP socket",
                })(error)
            })?;
            sockets.insert(&index.to_ne_bytes(), queue.raw() as u32).map_err(failed("register an AF_XDP socket"))?;
            queues.push(Rc::new(queue));
        }
        let ring_length = sizes.ring as usize;
        let mailbox = || RefCell::new(VecDeque::with_capacity(ring_length));
        Ok(Rc::new(Self {
            nic,
            _link: link,
            registered,
            _sockets: sockets,
            queues,
            ring_length,
            mode,
            native_refused,
            for_clients: mailbox(),
            for_peers: mailbox(),
        }))
    }

    /// Lets a later data path of this thread use this attachment for its peers.
    pub(crate) fn offer_to_peers(self: &Rc<Self>) {
        OF_CLIENTS.set(Rc::downgrade(self));
    }

    /// Takes the offer of this thread's clients, if they use the NIC `name`.
    pub(crate) fn of_clients(name: &str) -> Option<Rc<Self>> {
        OF_CLIENTS.take().upgrade().filter(|attachment| attachment.nic.name == name)
    }

    pub(crate) fn is_shared(self: &Rc<Self>) -> bool {
        Rc::strong_count(self) > 1
    }

    /// The frames that the other data path has read for the one with this traffic.
    pub(crate) fn mailbox(&self, traffic: Traffic) -> &Mailbox {
        match traffic {
            Traffic::Clients => &self.for_clients,
            Traffic::Peers => &self.for_peers,
        }
    }

    /// Leaves a frame that is not for `traffic` to the other data path. Returns it if there is none.
    pub(crate) fn pass_on(self: &Rc<Self>, traffic: Traffic, queue: usize, received: Received) -> Option<Received> {
        if !self.is_shared() {
            return Some(received);
        }
        let mut mailbox = match traffic {
            Traffic::Clients => self.for_peers.borrow_mut(),
            Traffic::Peers => self.for_clients.borrow_mut(),
        };
        if mailbox.len() < self.ring_length {
            mailbox.push_back((queue, received));
        } else {
            // The other one has stopped. The frame counts as lost, because the NIC needs its memory.
            self.queues[queue].recycle(received);
        }
        None
    }

    pub(crate) fn report(&self) -> BypassReport {
        BypassReport {
            nic: self.nic.clone(),
            mode: self.mode,
            native_refused: self.native_refused.clone(),
            is_zero_copy: self.queues.iter().all(|queue| queue.is_zero_copy()),
        }
    }
}
