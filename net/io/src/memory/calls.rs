//! Socket calls on the in-memory network, with the same results as a kernel's.

use std::borrow::Cow;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::link::happens;
use super::pipe::Pipe;
use super::world::{Arrival, CONNECT_TIMEOUT, End, EndId, Listener, State, World};

fn failed<T>(errno: i32) -> io::Result<T> {
    Err(io::Error::from_raw_os_error(errno))
}

/// Ephemeral ports are above this one.
const FIRST_PORT: u16 = 32_768;

/// Calls that begin and end connections.
impl World {
    /// Creates a pair of ends that are not connected yet. The host has power from now on.
    pub(super) fn open(&mut self, from: IpAddr, to: SocketAddr) -> EndId {
        self.power_on(from);
        let id = EndId(2 * self.next_connection);
        self.next_connection += 1;
        let own = SocketAddr::new(from, self.free_port(from));
        self.ends.insert(id, End::new(own));
        self.ends.insert(id.other(), End::new(to));
        id
    }

    /// The next port without a listener. There must be one: a network in one process does not use
    /// all of them.
    fn free_port(&mut self, host: IpAddr) -> u16 {
        loop {
            let port = self.ports.entry(host).or_insert(FIRST_PORT);
            *port = port.checked_add(1).unwrap_or(FIRST_PORT);
            let address = SocketAddr::new(host, *port);
            if !self.listeners.contains_key(&address) {
                return address.port();
            }
        }
    }

    pub(super) fn connect(&mut self, id: EndId) {
        self.transmit(id.other(), Arrival::Syn);
        let time_out = self.now() + CONNECT_TIMEOUT;
        self.schedule(time_out, id, Arrival::ConnectTimeout);
    }

    pub(super) fn listen(&mut self, mut address: SocketAddr, backlog: u32) -> io::Result<(SocketAddr, u64)> {
        if address.ip().is_unspecified() {
            return failed(libc::EADDRNOTAVAIL);
        }
        self.power_on(address.ip());
        if address.port() == 0 {
            address.set_port(self.free_port(address.ip()));
        }
        if self.listeners.contains_key(&address) {
            return failed(libc::EADDRINUSE);
        }
        let number = self.next_listener;
        self.next_listener += 1;
        let listener = Listener { number, backlog: backlog.max(1) as usize, waiting: Default::default(), watch: None };
        self.listeners.insert(address, listener);
        Ok((address, number))
    }

    pub(super) fn accept(&mut self, address: SocketAddr) -> io::Result<EndId> {
        let listener = self.listeners.get_mut(&address);
        let waiting = listener.and_then(|listener| listener.waiting.pop_front());
        waiting.map_or_else(|| failed(libc::EAGAIN), Ok)
    }

    pub(super) fn close_listener(&mut self, address: SocketAddr, number: u64) {
        let is_it = |listener: &Listener| listener.number == number;
        if !self.listeners.get(&address).is_some_and(is_it) {
            return;
        }
        let listener = self.listeners.remove(&address);
        for id in listener.into_iter().flat_map(|listener| listener.waiting) {
            self.close(id, true);
        }
    }

    /// The owner drops an end.
    pub(super) fn close(&mut self, id: EndId, reset: bool) {
        let Some(end) = self.ends.get(&id) else {
            return;
        };
        let loses_bytes = end.inbound.arrived() > 0;
        match end.state {
            State::Gone => return,
            State::Dead => {}
            State::Opening => self.transmit(id.other(), Arrival::Reset),
            State::Open if reset || loses_bytes => {
                self.end_mut(id.other()).inbound.drop_in_flight();
                self.transmit(id.other(), Arrival::Reset);
            }
            State::Open => self.finish_sending(id),
        }
        self.release(id);
    }
}

/// Calls that transfer bytes.
impl World {
    pub(super) fn address(&self, id: EndId) -> SocketAddr {
        self.ends.get(&id).map_or_else(|| SocketAddr::from(([0; 4], 0)), |end| end.address)
    }

    /// Takes the end's pending error, like `SO_ERROR`.
    fn take_error(&mut self, id: EndId) -> io::Result<()> {
        let error = self.ends.get_mut(&id).and_then(|end| end.error.take());
        error.map_or(Ok(()), failed)
    }

    pub(super) fn is_connected(&mut self, id: EndId) -> io::Result<bool> {
        self.take_error(id)?;
        Ok(self.ends.get(&id).is_some_and(|end| end.state == State::Open))
    }

    /// The result of `connect`. Later errors are reported by the next read or write.
    pub(super) fn outcome(&mut self, id: EndId) -> io::Result<()> {
        if self.ends.get(&id).is_some_and(|end| end.was_open) {
            return Ok(());
        }
        self.take_error(id)
    }

    pub(super) fn finish_sending(&mut self, id: EndId) {
        let end = self.end_mut(id);
        if std::mem::replace(&mut end.sending_ended, true) {
            return;
        }
        // Otherwise it is sent when the connection is open.
        if end.state == State::Open {
            self.send_segment(id, 0, Pipe::push_finish);
        }
    }

    pub(super) fn receive(&mut self, id: EndId, bytes: &mut [u8]) -> io::Result<usize> {
        self.take_error(id)?;
        let Some(end) = self.ends.get_mut(&id) else {
            return Ok(0);
        };
        let count = match end.state {
            State::Opening => 0,
            State::Open => end.inbound.read(bytes),
            State::Dead | State::Gone => return Ok(0),
        };
        if count > 0 {
            self.transmit(id.other(), Arrival::Ack(count));
        } else if !end.inbound.ended && !bytes.is_empty() {
            return failed(libc::EAGAIN);
        }
        Ok(count)
    }

    pub(super) fn send(&mut self, id: EndId, bytes: &[u8]) -> io::Result<usize> {
        self.take_error(id)?;
        let Some((to, from)) = self.path_to(id) else {
            return failed(libc::EPIPE);
        };
        let link = self.link(from, to);
        let end = self.end_mut(id);
        match end.state {
            State::Opening => return failed(libc::EAGAIN),
            State::Open if !end.sending_ended => {}
            _ => return failed(libc::EPIPE),
        }
        let space = (link.buffer_bytes as usize).saturating_sub(end.unacknowledged);
        let count = bytes.len().min(space);
        end.wants_space = count < bytes.len();
        if count == 0 && !bytes.is_empty() {
            return failed(libc::EAGAIN);
        }
        let mut sent = Cow::Borrowed(&bytes[..count]);
        if let Some(interceptor) = &mut self.interceptor {
            let [from, to] = [id, id.other()].map(|end| self.ends[&end].address);
            (interceptor.0)(from, to, sent.to_mut());
        }
        self.end_mut(id).unacknowledged += sent.len();
        let mut rest = &sent[..];
        while !rest.is_empty() {
            let (segment, after) = rest.split_at(link.segment(rest.len(), &mut self.random));
            self.send_segment(id, segment.len(), |pipe| pipe.push(segment));
            rest = after;
        }
        if happens(&mut self.random, link.resets_per_million) {
            self.fail(id, libc::ECONNRESET);
            self.fail(id.other(), libc::ECONNRESET);
        }
        if happens(&mut self.random, link.black_holes_per_million) {
            self.black_hole_connection(id);
        }
        Ok(count)
    }

    /// Sends a segment of `length` bytes from `id` to its peer.
    pub(super) fn send_segment(&mut self, id: EndId, length: usize, push: impl FnOnce(&mut Pipe)) {
        let Some((to, from)) = self.path_to(id) else {
            return;
        };
        let link = self.link(from, to);
        let now: Duration = self.now();
        let uplink = self.uplinks.get(&from).copied().filter(|_| link.is_shared).unwrap_or(now);
        let pipe = &mut self.end_mut(id.other()).inbound;
        push(pipe);
        pipe.busy_until = pipe.busy_until.max(now).max(uplink) + link.transmission(length);
        let leaves = pipe.busy_until;
        if link.is_shared {
            self.uplinks.insert(from, leaves);
        }
        let arrives = leaves + link.latency(&mut self.random);
        self.schedule(arrives, id.other(), Arrival::Segments(1));
    }
}
