//! Releases and adopts the sockets of the io_uring driver.
//!
//! A receive in flight would swallow bytes, an accept a connection, and a send leaves open how many bytes the kernel
//! took. So every operation is cancelled and its result recorded first.

use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use super::operation::{Kind, Outstanding};
use super::{Listener, UringDriver, accepted_socket};
use crate::connection::close_reason::CloseReason;
use crate::connection::id::ListenerId;
use crate::connection::slot::Phase;
use crate::delivery::store;
use crate::error::NetError;
use crate::handover::{self, Handover, Sockets};
use crate::socket::{self, Mode};

const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);

impl Handover for UringDriver {
    type Socket = TcpStream;
    type Listener = OwnedFd;

    fn release(&mut self) -> Result<Sockets<TcpStream, OwnedFd>, NetError> {
        self.cancel_operations()?;
        self.outstanding.fill(Outstanding::default());
        let memory = &mut *self.memory;
        let connections =
            handover::release_all(&mut memory.connections, &mut memory.inboxes, &mut self.sockets, |socket| {
                socket::reset_on_close(&socket)
            });
        let listeners = self.listeners.drain(..).map(|it| it.socket).collect();
        Ok(Sockets { listeners, connections })
    }

    fn adopt(&mut self, sockets: Sockets<TcpStream, OwnedFd>) -> Result<(), NetError> {
        let memory = &mut *self.memory;
        sockets.check(&memory.connections, self.listeners.len())?;
        for socket in sockets.connections.iter().flat_map(|it| &it.socket) {
            Mode::Blocking.set(socket)?;
        }
        for socket in sockets.listeners {
            Mode::Blocking.set(&socket)?;
            self.listeners.push(Listener { socket, accepting: false, stalled: false });
        }
        handover::adopt_all(&mut memory.connections, &mut memory.inboxes, &mut self.sockets, sockets.connections);
        // The next poll queues the accepts. Dropping the driver would submit any that were queued now.
        self.polls_to_housekeeping = 1;
        Ok(())
    }
}

impl UringDriver {
    /// After an error the driver can be polled as before.
    fn cancel_operations(&mut self) -> Result<(), NetError> {
        self.ring.enter();
        self.record_completions();
        for (index, _) in (0..).zip(&self.listeners).filter(|(_, it)| it.accepting) {
            self.ring.push_cancel(Kind::Accept.tag(index), Kind::CancelAccept.tag(index));
        }
        let started = Instant::now();
        while self.outstanding_any() || self.listeners.iter().any(|it| it.accepting) {
            if started.elapsed() > CANCEL_TIMEOUT {
                return Err(NetError::Release(format!(
                    "io_uring did not cancel its operations within {CANCEL_TIMEOUT:?}"
                )));
            }
            for index in 0..self.outstanding.len() as u32 {
                self.cancel_next(index);
            }
            self.ring.enter_and_wait(CANCEL_TIMEOUT);
            self.record_completions();
        }
        Ok(())
    }

    /// Like `complete`, but leaves the callbacks to the next poll.
    fn record_completions(&mut self) {
        while let Some((user_data, result, _)) = self.ring.next_completion() {
            let kind = Kind::of(user_data);
            let index = user_data as u32;
            match kind {
                Kind::CancelAccept => {}
                Kind::Wake => self.armed[index as usize] = false,
                Kind::Accept => self.record_accept(index, result),
                _ => self.record_result(kind, index, result),
            }
        }
    }

    fn record_accept(&mut self, listener: u32, result: i32) {
        self.listeners[listener as usize].accepting = false;
        let Some(socket) = accepted_socket(result) else {
            return;
        };
        let memory = &mut *self.memory;
        let Ok(peer) = socket.peer_addr() else {
            memory.connections.stats.accept_errors += 1;
            return;
        };
        match memory.connections.admit_unannounced(ListenerId(listener), peer) {
            Some(index) => {
                memory.inboxes.clear(index);
                self.sockets[index as usize] = Some(socket);
            }
            None => memory.connections.stats.refused_full += 1,
        }
    }

    fn record_result(&mut self, kind: Kind, index: u32, result: i32) {
        self.outstanding[index as usize].ended(kind);
        let memory = &mut *self.memory;
        let connections = &mut memory.connections;
        connections.mark_dirty(index);
        let phase = connections.phase(index);
        match (kind, result) {
            _ if phase == Phase::Aborting => {}
            (Kind::Connect, _) => connections.connect_failed(index, libc::ECONNABORTED),
            (Kind::Send, 1..) => connections.sent(index, result as usize),
            (Kind::Receive, 1..) if phase == Phase::Open => {
                store(connections, &mut memory.inboxes, index, result as usize);
                connections.offer_later(index);
            }
            (Kind::Send | Kind::Receive, ..=-1) if !socket::is_transient(-result) => {
                connections.abort(index, CloseReason::of_errno(-result));
            }
            // The socket reports an EOF again to the next receive.
            _ => {}
        }
    }
}
