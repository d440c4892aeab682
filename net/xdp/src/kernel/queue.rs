//! One AF_XDP socket: the frames of one receive queue of a NIC, and a way to send frames.
//!
//! ```text
//! fill ring        we put free frames in          the NIC (or the kernel) writes into them
//! receive ring     the kernel lists them           we read them and put them back into the fill ring
//! transmit ring    we put written frames in       the NIC sends them
//! completion ring  the kernel lists sent frames   we may write into them again
//! ```
//! A frame belongs to exactly one side at a time; its address in a ring hands it over. Each ring
//! can hold all frames that may be in it, except the receive ring. If that one is full, only frames
//! for user space are dropped: the NIC still has memory for all other traffic.
#![allow(unsafe_code)]

use std::cell::{Cell, RefCell};
use std::ffi::c_int;
use std::io;
use std::marker::PhantomData;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::slice;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::nic::Nic;
use super::program::ARRIVAL_BYTES;
use lockstep_net::kernel::sockopt;
use memmap2::{MmapMut, MmapOptions, MmapRaw};
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;
use rustix::net::sockopt as xdp;
use rustix::net::xdp::{
    SocketAddrXdp, SocketAddrXdpFlags, XDP_PGOFF_RX_RING, XDP_PGOFF_TX_RING, XDP_UMEM_PGOFF_COMPLETION_RING,
    XDP_UMEM_PGOFF_FILL_RING, XdpOptionsFlags, XdpRingOffset, XdpUmemReg, XdpUmemRegFlags,
};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

/// Memory for one frame: a frame of 1,500 bytes, its Ethernet header, its time of arrival, and the 256 bytes that the
/// kernel keeps free before it.
pub(crate) const FRAME_BYTES: usize = 2_048;
/// Longest frame that is sent.
pub(crate) const SEND_BYTES_MAX: usize = 1_514;

/// Lengths of a queue's rings and the number of its frames.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) struct Sizes {
    /// Entries in the receive ring, in the transmit ring and in the completion ring; a power of two. So this is also
    /// the number of frames for sending.
    pub(crate) ring: u32,
    /// Number of frames for receiving: for the receive ring, for as many that wait in user space, and for the NIC.
    pub(crate) receive_frames: u32,
}

const RING_MIN: u32 = 32;
const RING_MAX: u32 = 1_024;
/// Memory for the frames of all queues together, in bytes.
const FRAME_MEMORY_MAX: u32 = 128 * 1024 * 1024;

impl Sizes {
    /// The sizes for each of `queues` queues. `nic_ring` is the number of frames that the NIC needs for its own ring.
    /// If it gets fewer, its driver requests more in each duty cycle, which costs a system call and an interrupt.
    pub(crate) fn new(queues: u32, nic_ring: Option<u32>) -> Self {
        let frames_max = FRAME_MEMORY_MAX / FRAME_BYTES as u32 / queues.max(1);
        let ring = 1 << (frames_max / 8).clamp(RING_MIN, RING_MAX).ilog2();
        let for_nic_max = frames_max.saturating_sub(3 * ring).max(ring);
        let for_nic = nic_ring.unwrap_or(0).clamp(ring, for_nic_max);
        Self { ring, receive_frames: 2 * ring + for_nic }
    }

    /// Size of the memory for frames.
    pub(crate) fn bytes(self) -> usize {
        (self.receive_frames + self.ring) as usize * FRAME_BYTES
    }
}

/// A ring shared with the kernel. We are either its producer or its consumer.
#[derive(Debug)]
struct Ring<T> {
    mapping: MmapRaw,
    producer: usize,
    consumer: usize,
    flags: usize,
    entries: usize,
    size: u32,
    /// Our own position. The kernel reads it from the mapping.
    own: Cell<u32>,
    _entries: PhantomData<T>,
}

impl<T: Copy> Ring<T> {
    fn map(socket: &OwnedFd, page: u64, size: u32, offsets: &XdpRingOffset) -> io::Result<Self> {
        let bytes = offsets.desc as usize + size as usize * size_of::<T>();
        // Absent before Linux 5.4.
        let flags = offsets.flags.ok_or(io::ErrorKind::Unsupported)?;
        Ok(Self {
            mapping: MmapOptions::new().len(bytes).offset(page).populate().map_raw(socket)?,
            producer: offsets.producer as usize,
            consumer: offsets.consumer as usize,
            flags: flags as usize,
            entries: offsets.desc as usize,
            size,
            own: Cell::new(0),
            _entries: PhantomData,
        })
    }

    fn word(&self, offset: usize) -> &AtomicU32 {
        debug_assert!(offset + 4 <= self.mapping.len());
        // SAFETY: an aligned offset that the kernel gave, inside the mapping, which outlives the result.
        unsafe { AtomicU32::from_ptr(self.mapping.as_mut_ptr().add(offset).cast()) }
    }

    fn entry(&self, position: u32) -> *mut T {
        let index = (position & (self.size - 1)) as usize;
        let offset = self.entries + index * size_of::<T>();
        // SAFETY: inside the mapping: `map` sized it for `size` entries.
        unsafe { self.mapping.as_mut_ptr().add(offset).cast() }
    }

    fn push(&self, value: T) {
        debug_assert!(self.pending() < self.size, "a ring holds every frame that may be in it");
        // SAFETY: the entry at our own position is ours until the store below.
        unsafe { self.entry(self.own.get()).write(value) };
        self.advance(self.producer);
    }

    /// Moves our position, and stores it at `offset` for the kernel.
    fn advance(&self, offset: usize) {
        self.own.set(self.own.get().wrapping_add(1));
        self.word(offset).store(self.own.get(), Ordering::Release);
    }

    fn peek(&self) -> Option<T> {
        if self.word(self.producer).load(Ordering::Acquire) == self.own.get() {
            return None;
        }
        // SAFETY: the producer has passed this entry, and leaves it alone until the store in `pop`.
        Some(unsafe { self.entry(self.own.get()).read() })
    }

    fn pop(&self) -> Option<T> {
        let value = self.peek()?;
        self.advance(self.consumer);
        Some(value)
    }

    /// Number of entries that we pushed and the other side has not taken yet.
    fn pending(&self) -> u32 {
        self.own.get().wrapping_sub(self.word(self.consumer).load(Ordering::Acquire))
    }

    fn needs_wakeup(&self) -> bool {
        self.word(self.flags).load(Ordering::Relaxed) & libc::XDP_RING_NEED_WAKEUP != 0
    }
}

/// A received frame whose memory we must still give back to the kernel.
#[derive(Debug)]
pub(crate) struct Received {
    address: u64,
    length: u32,
}

/// One receive queue's socket and frames. Two data paths of one thread may share it.
#[derive(Debug)]
pub(crate) struct Queue {
    // These are dropped in this order: rings and socket must go before the memory that they use.
    fill: Ring<u64>,
    completion: Ring<u64>,
    receive: Ring<libc::xdp_desc>,
    transmit: Ring<libc::xdp_desc>,
    socket: OwnedFd,
    memory: MmapRaw,
    /// Frames that may be written and sent.
    free: RefCell<Vec<u64>>,
    /// True if the NIC could not send at the last attempt, because it is switched off or gone.
    is_stuck: Cell<bool>,
    /// True after [`Queue::allow_polling`].
    is_polled: Cell<bool>,
    /// See [`crate::frame::read`].
    pub(crate) allows_partial_checksum: bool,
}

/// Opens an AF_XDP socket that is not bound to a queue yet.
pub(crate) fn xdp_socket() -> io::Result<OwnedFd> {
    Ok(rustix::net::socket_with(AddressFamily::XDP, SocketType::RAW, SocketFlags::CLOEXEC, None)?)
}

/// The socket option `SO_PREFER_BUSY_POLL`.
const PREFER_BUSY_POLL: c_int = 69;

/// A queue that another process has just left is busy for a moment, because the kernel frees it later.
const BIND_TRIES: u32 = 50;
const BIND_WAIT: Duration = Duration::from_millis(10);

impl Queue {
    /// Opens receive queue `queue` of `nic`, with memory from the NIC's NUMA node.
    pub(crate) fn open(nic: &Nic, queue: u32, sizes: Sizes) -> io::Result<Self> {
        let socket = xdp_socket()?;
        let ring = sizes.ring;
        let received = sizes.receive_frames;
        let bytes = sizes.bytes();
        let fill = received.next_power_of_two();
        let memory = MmapRaw::from(MmapMut::map_anon(bytes)?);
        prefer_node(&memory, nic.node);
        let region = XdpUmemReg {
            addr: memory.as_mut_ptr() as u64,
            len: bytes as u64,
            chunk_size: FRAME_BYTES as u32,
            headroom: 0,
            flags: XdpUmemRegFlags::empty(),
            tx_metadata_len: 0,
        };
        xdp::set_xdp_umem_reg(&socket, region)?;
        xdp::set_xdp_umem_fill_ring_size(&socket, fill)?;
        xdp::set_xdp_umem_completion_ring_size(&socket, ring)?;
        xdp::set_xdp_rx_ring_size(&socket, ring)?;
        xdp::set_xdp_tx_ring_size(&socket, ring)?;
        let offsets = xdp::xdp_mmap_offsets(&socket)?;
        let it = Self {
            fill: Ring::map(&socket, XDP_UMEM_PGOFF_FILL_RING, fill, &offsets.fr)?,
            completion: Ring::map(&socket, XDP_UMEM_PGOFF_COMPLETION_RING, ring, &offsets.cr)?,
            receive: Ring::map(&socket, XDP_PGOFF_RX_RING, ring, &offsets.rx)?,
            transmit: Ring::map(&socket, XDP_PGOFF_TX_RING, ring, &offsets.tx)?,
            socket,
            memory,
            free: RefCell::new((received..received + ring).map(|at| u64::from(at) * FRAME_BYTES as u64).collect()),
            is_stuck: Cell::new(false),
            is_polled: Cell::new(false),
            allows_partial_checksum: nic.driver == "veth",
        };
        for frame in 0..received {
            it.fill.push(u64::from(frame) * FRAME_BYTES as u64);
        }
        it.bind(nic.index, queue)?;
        if it.is_zero_copy() {
            it.allow_polling();
        }
        Ok(it)
    }

    /// Makes `kick` and `poll_nic` run the NIC's driver on this thread. Otherwise each call only causes an interrupt,
    /// and the driver runs later on another core. Some drivers (Intel ice) need a call for each frame that is sent.
    pub(crate) fn allow_polling(&self) {
        const BUSY_POLL_BUDGET: c_int = 70;
        /// Without a time, the kernel does not poll for a socket. The calls return at once in any case.
        const TIME_US: u32 = 20;
        /// Few, because packets for others run on this thread, too.
        const FRAMES: u32 = 8;
        for (name, value) in [(PREFER_BUSY_POLL, 1), (libc::SO_BUSY_POLL, TIME_US), (BUSY_POLL_BUDGET, FRAMES)] {
            // An older kernel does not have them, and then interrupts do the work.
            let _ = sockopt::set(&self.socket, libc::SOL_SOCKET, name, &[value]);
        }
        self.is_polled.set(true);
    }

    /// Some NICs have separate interrupts for receiving and sending (igb, `virtio_net`). A `send` then only polls the
    /// receiving side, and the kernel does not wake the other, so frames would wait for up to two seconds. `poll` wakes
    /// it.
    fn wake_sender(&self) {
        let _ = rustix::event::poll(&mut [PollFd::new(&self.socket, PollFlags::OUT)], Some(&Timespec::default()));
    }

    fn bind(&self, interface: u32, queue: u32) -> io::Result<()> {
        // Zero copy if the driver supports it, otherwise with copies.
        let address = SocketAddrXdp::new(SocketAddrXdpFlags::XDP_USE_NEED_WAKEUP, interface, queue);
        let mut retries = 1..BIND_TRIES;
        loop {
            match rustix::net::bind(&self.socket, &address) {
                Err(Errno::BUSY) if retries.next().is_some() => std::thread::sleep(BIND_WAIT),
                bound => return Ok(bound?),
            }
        }
    }

    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    pub(crate) fn raw(&self) -> RawFd {
        self.socket.as_raw_fd()
    }

    /// Returns whether the NIC itself reads and writes our frames.
    pub(crate) fn is_zero_copy(&self) -> bool {
        xdp::xdp_options(&self.socket).is_ok_and(|options| options.contains(XdpOptionsFlags::XDP_OPTIONS_ZEROCOPY))
    }

    /// Number of received frames that were dropped since the socket was opened, because we were
    /// slow or a ring was full.
    pub(crate) fn lost(&self) -> u64 {
        xdp::xdp_statistics(&self.socket).map_or(0, |counts| {
            counts.rx_dropped + counts.rx_ring_full.unwrap_or(0) + counts.rx_fill_ring_empty_descs.unwrap_or(0)
        })
    }

    /// When the next received frame arrived, in ns on the kernel's monotonic clock.
    #[inline]
    pub(crate) fn next_arrival_ns(&self) -> Option<u64> {
        let prefix = Received { address: self.receive.peek()?.addr, length: ARRIVAL_BYTES };
        self.bytes(&prefix).first_chunk().copied().map(u64::from_ne_bytes)
    }

    /// The next received frame. Return it with [`Queue::recycle`].
    #[inline]
    pub(crate) fn next(&self) -> Option<Received> {
        let descriptor = self.receive.pop()?;
        let frame =
            Received { address: descriptor.addr + u64::from(ARRIVAL_BYTES), length: descriptor.len - ARRIVAL_BYTES };
        // Another core wrote it. A short request is mostly in two cache lines, and both come at the same time.
        prefetch(self.bytes(&frame));
        Some(frame)
    }

    pub(crate) fn bytes<'a>(&'a self, frame: &'a Received) -> &'a [u8] {
        let start = frame.address as usize;
        let length = frame.length as usize;
        assert!(start + length <= self.memory.len());
        // SAFETY: inside the mapping, and the frame is ours until it is recycled, which needs it by value.
        unsafe { slice::from_raw_parts(self.memory.as_mut_ptr().add(start), length) }
    }

    pub(crate) fn bytes_mut<'a>(&'a self, frame: &'a mut Received) -> &'a mut [u8] {
        let start = frame.address as usize;
        let length = frame.length as usize;
        assert!(start + length <= self.memory.len());
        // SAFETY: as in `bytes`; borrowing the frame mutably excludes any other view.
        unsafe { slice::from_raw_parts_mut(self.memory.as_mut_ptr().add(start), length) }
    }

    #[expect(clippy::needless_pass_by_value, reason = "a frame that was given back cannot be read")]
    pub(crate) fn recycle(&self, frame: Received) {
        // The kernel moved the start of the data within the frame, but the ring needs the address of the frame.
        let address = frame.address & !(FRAME_BYTES as u64 - 1);
        self.fill.push(address);
    }

    /// Returns whether a frame is free for sending.
    pub(crate) fn can_send(&self) -> bool {
        let mut free = self.free.borrow_mut();
        while let Some(address) = self.completion.pop() {
            free.push(address);
        }
        !free.is_empty()
    }

    /// Queues a frame. `write` fills the memory and returns the length. Returns false if all frames
    /// are still in flight. Nothing is sent before [`Queue::kick`].
    pub(crate) fn send(&self, write: impl FnOnce(&mut [u8]) -> usize) -> bool {
        self.can_send();
        let Some(address) = self.free.borrow_mut().pop() else {
            return false;
        };
        // SAFETY: a free frame is neither in a ring nor otherwise referenced, and this one has left the list.
        let bytes = unsafe {
            let start = self.memory.as_mut_ptr().add(address as usize);
            slice::from_raw_parts_mut(start, SEND_BYTES_MAX)
        };
        let length = write(bytes);
        assert!(length <= SEND_BYTES_MAX);
        self.transmit.push(libc::xdp_desc { addr: address, len: length as u32, options: 0 });
        true
    }

    /// Returns whether frames wait for the next call of [`Queue::kick`].
    pub(crate) fn is_sending(&self) -> bool {
        self.transmit.pending() > 0 && self.transmit.needs_wakeup() && !self.is_stuck.get()
    }

    /// Returns whether the NIC cannot send for now. The next duty cycles try again.
    pub(crate) fn is_stuck(&self) -> bool {
        self.is_stuck.get()
    }

    /// Makes the kernel send waiting frames and take free ones, if it does not do so by itself.
    pub(crate) fn kick(&self) {
        /// In copy mode, one call sends at most this many frames.
        const BATCH: u32 = 32;
        let mut pending = self.transmit.pending();
        let mut retries = pending / BATCH;
        self.is_stuck.set(false);
        while pending > 0 && self.transmit.needs_wakeup() {
            let result = rustix::net::send(&self.socket, &[], SendFlags::DONTWAIT);
            // EAGAIN means that there are more frames, or that the NIC is busy. Linux 6.1 advances the ring's consumer
            // only after the last frame, so the ring does not show which. After enough calls, the next duty cycle tries
            // again.
            self.is_stuck.set(matches!(result, Err(Errno::NETDOWN | Errno::NXIO)));
            let before = std::mem::replace(&mut pending, self.transmit.pending());
            if result.is_ok() && pending == before && self.is_polled.get() {
                self.wake_sender();
            }
            if result != Err(Errno::AGAIN) || retries == 0 {
                break;
            }
            retries -= 1;
        }
        if self.fill.needs_wakeup() {
            // The NIC's driver waits for free frames, and there are some now.
            self.poll_nic();
        }
    }

    /// After [`Queue::allow_polling`], makes the NIC's driver deliver the packets that this queue has received, both
    /// ours and the kernel's. Never waits.
    pub(crate) fn poll_nic(&self) {
        let _ = rustix::net::recv(&self.socket, &mut [0u8; 0], RecvFlags::DONTWAIT);
    }
}

/// Prefetches the second cache line of `bytes`.
#[inline]
fn prefetch(bytes: &[u8]) {
    const LINE_BYTES: usize = 64;
    let Some(second) = bytes.get(LINE_BYTES) else {
        return;
    };
    #[cfg(target_arch = "x86_64")]
    // SAFETY: only a hint; it reads nothing, whatever the address is.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>((&raw const *second).cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = second;
}

/// The time stamp counter (TSC), which costs much less than the clock. Without one, each call
/// returns a very different number.
#[inline]
pub(crate) fn ticks() -> u64 {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: every processor of this kind has the instruction, and it touches no memory.
    return unsafe { std::arch::x86_64::_rdtsc() };
    #[cfg(not(target_arch = "x86_64"))]
    {
        static NEXT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
        NEXT.fetch_add(1 << 32, Ordering::Relaxed)
    }
}

/// Prefers memory from the NIC's NUMA node. If the machine has no nodes, or does not allow this, other memory works
/// as well.
fn prefer_node(memory: &MmapRaw, node: Option<u32>) {
    const PREFERRED: c_int = 1;
    let Some(node) = node.filter(|&node| node < 64) else {
        return;
    };
    let nodes: u64 = 1 << node;
    // SAFETY: the range is our own mapping; the mask is only read, and has 64 bits.
    unsafe { libc::syscall(libc::SYS_mbind, memory.as_mut_ptr(), memory.len(), PREFERRED, &raw const nodes, 65u64, 0) };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::VirtualWire;

    /// Regression: a NIC needed 2,048 frames and got 1,024. Its driver requested the rest in every
    /// duty cycle, each time with a system call and an interrupt. And when one client filled the
    /// receive ring, the NIC had no memory left for other traffic.
    #[test]
    fn a_nic_has_its_own_frames_even_if_the_receive_ring_is_full() {
        for (queues, nic_ring) in [(1, None), (1, Some(2_048)), (8, Some(2_048)), (16, Some(2_048))] {
            let sizes = Sizes::new(queues, nic_ring);
            let for_nic = sizes.receive_frames - 2 * sizes.ring;
            assert!(for_nic >= nic_ring.unwrap_or(RING_MAX), "{sizes:?}");
        }
        for queues in 0..200 {
            let sizes = Sizes::new(queues, Some(8_192));
            assert!(sizes.ring.is_power_of_two() && sizes.receive_frames >= 2 * sizes.ring);
            let all = sizes.bytes() * queues as usize;
            assert!(all <= FRAME_MEMORY_MAX as usize, "{queues}: {sizes:?}");
        }
    }

    /// Regression: a message went to a thousand sessions. The kernel sends only 32 frames per call,
    /// so an agent that slept between duty cycles needed many cycles, and retransmitted frames that
    /// had not even left.
    #[test]
    fn one_call_sends_all_waiting_bypass_frames_on_veth() {
        const COUNT: u32 = 200;
        if std::env::var_os("LOCKSTEP_BYPASS").is_none() {
            return eprintln!("SKIP: kernel bypass is tested with LOCKSTEP_BYPASS=1, as root");
        }
        let _wire = VirtualWire::new(1).unwrap();
        let nic = Nic::named(VirtualWire::NIC).unwrap();
        let queue = Queue::open(&nic, 0, Sizes::new(1, None)).unwrap();
        for _ in 0..COUNT {
            let write = |out: &mut [u8]| {
                out[..60].fill(0xff);
                60
            };
            assert!(queue.send(write));
        }
        assert!(queue.is_sending());
        queue.kick();
        assert!(!queue.is_sending(), "some frames wait for the next call");
    }
}
