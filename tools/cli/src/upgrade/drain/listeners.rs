//! The listening sockets. The first process binds them, and passes them to each successor (`SCM_RIGHTS`).

use super::{setup, successor_channel};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

const LISTENERS_MAX: usize = 8;
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(LISTENERS_MAX));

pub struct Listeners {
    pub(super) sockets: Vec<TcpListener>,
    /// A successor's channel to the supervisor.
    pub(super) channel: Option<UnixStream>,
}

impl Listeners {
    /// Binds or inherits one listener for each setting's name and address. Also returns their actual addresses.
    pub fn open(
        is_successor: bool,
        settings: &[(&str, SocketAddr)],
        listen: fn(SocketAddr) -> io::Result<TcpListener>,
    ) -> Result<(Self, Vec<SocketAddr>), Fatal> {
        let channel = if is_successor { Some(successor_channel().map_err(setup("standard input"))?) } else { None };
        let bind = |(name, address): &(&str, SocketAddr)| {
            listen(*address)
                .map_err(|error| Fatal::new(ExitCode::Bind, format!("cannot listen on {address} ({name}): {error}")))
        };
        let sockets = match &channel {
            Some(channel) => receive(channel).map_err(setup("the supervisor's channel"))?,
            None => settings.iter().map(bind).collect::<Result<_, _>>()?,
        };
        let actual: io::Result<Vec<_>> = sockets.iter().map(TcpListener::local_addr).collect();
        let actual = actual.map_err(setup("the listeners"))?;
        let matches = |((_, wanted), actual): (&(_, SocketAddr), &SocketAddr)| {
            wanted.ip() == actual.ip() && (wanted.port() == 0 || wanted.port() == actual.port())
        };
        if settings.len() != actual.len() || !settings.iter().zip(&actual).all(matches) {
            let wanted = Vec::from_iter(settings.iter().map(|(name, address)| format!("{address} ({name})")));
            let what = format!(
                "the service listens on {actual:?}, but is configured for {}; undo the change, or restart it",
                wanted.join(" and ")
            );
            return Err(Fatal::new(ExitCode::Configuration, what));
        }
        Ok((Self { sockets, channel }, actual))
    }
}

pub(super) fn send(channel: &UnixStream, sockets: &[TcpListener]) -> io::Result<()> {
    /// A stream socket passes descriptors only together with at least one byte of data.
    const PAYLOAD: &[u8] = b"L";
    let descriptors = Vec::from_iter(sockets.iter().map(AsFd::as_fd));
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = SendAncillaryBuffer::new(&mut space);
    assert!(control.push(SendAncillaryMessage::ScmRights(&descriptors)), "at most LISTENERS_MAX listeners");
    sendmsg(channel, &[IoSlice::new(PAYLOAD)], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

fn receive(channel: &UnixStream) -> io::Result<Vec<TcpListener>> {
    let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(channel, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(descriptors)) => Ok(descriptors.map(TcpListener::from).collect()),
        _ => Err(io::Error::other("it has no listeners")),
    }
}
