//! One WebSocket connection: passes its requests to the hub, and sends its queue.
//!
//! It uses `tokio-tungstenite` directly, because axum's wrapper cannot send a message in fragments (decision 0091).

use crate::hub::SharedHub;
use crate::limits::Now;
use crate::outbox::{FRAGMENT_BYTES, Frame, Outbox, close_code};
use crate::request::{REQUEST_BYTES_MAX, Request};
use crate::subscribers::SubscriberId;
use axum::body::Bytes;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use lockstep_server_common::cpu_budget::CpuBudgets;
use lockstep_server_common::http::Connection;
use lockstep_server_common::throttle::{Throttle, Throttled};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tungstenite::error::ProtocolError;
use tungstenite::protocol::frame::Frame as WireFrame;
use tungstenite::protocol::frame::coding::{Data, OpCode};
use tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tungstenite::{Error, Message};

/// A client that has sent nothing for this long is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// After so many pings without any response it is closed.
const PINGS_MAX: u32 = 3;
/// How long a closed subscriber has to read up to the Close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a subscriber has to read the Close frame after a framing error. Its input can no longer be read, so its own
/// Close frame cannot be awaited.
const ERROR_LINGER: Duration = Duration::from_secs(1);
/// How long a connection beyond the limit of subscribers has to present a key.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a full queue is checked while first statuses are due.
const BACKLOG_POLL_INTERVAL: Duration = Duration::from_millis(50);

type Transport = WebSocketStream<Throttled<TokioIo<Upgraded>>>;

/// A connection, as a private channel sees it.
#[derive(Clone)]
pub(crate) struct Socket {
    pub peer: SocketAddr,
    pub outbox: Arc<Outbox>,
    /// Ends the connection at once, whereas a closed queue waits for the client.
    pub evict: Arc<Notify>,
}

/// Gets each request of one connection, and returns the part of it that is left for the hub.
pub(crate) type Interceptor = Box<dyn FnMut(Bytes) -> Option<Bytes> + Send>;

/// A channel that needs credentials.
pub(crate) trait PrivateChannel: Send + Sync {
    fn connect(self: Arc<Self>, socket: Socket, connection: Arc<Connection>) -> Interceptor;

    /// The threads that write to signed connections. The output of other subscribers delays nothing there.
    fn writers(&self) -> Handle;
}

/// Disconnects a subscriber, also if its task is aborted.
struct Subscriber<'a> {
    hub: &'a SharedHub,
    id: SubscriberId,
    outbox: Arc<Outbox>,
    connection: &'a Connection,
    budgets: &'a CpuBudgets,
    /// Notified when the client has subscribed to the status of all products, and lacks some.
    statuses_due: Notify,
}

impl Subscriber<'_> {
    async fn handle_request(&self, bytes: &[u8]) {
        if !self.keep_slot() {
            return;
        }
        let step = || {
            let request = Request::parse(bytes);
            let mut hub = self.hub.lock();
            hub.handle_request(self.id, request, Now::read());
            hub.send_first_statuses(self.id, Now::read())
        };
        if self.budgets.run(self.connection.client(), step).await {
            self.statuses_due.notify_one();
        }
    }

    /// Closes the connection, unless it has a key or is within the limit of subscribers.
    fn keep_slot(&self) -> bool {
        let has_slot = !self.outbox.is_closed() && self.connection.admission.subscribe();
        if !has_slot {
            let reason = "too many WebSockets without a key; subscribe to `user` first, or use the public port";
            self.outbox.close(close_code::TRY_AGAIN_LATER, reason.to_owned());
        }
        has_slot
    }

    /// Sends first statuses whenever some are due, and never returns. The statuses of many products exceed the backlog,
    /// so they follow as the client reads.
    async fn send_first_statuses(&self) {
        loop {
            self.statuses_due.notified().await;
            let step = || self.hub.lock().send_first_statuses(self.id, Now::read());
            while self.budgets.run(self.connection.client(), step).await {
                while !self.outbox.accepts_snapshot() {
                    sleep(BACKLOG_POLL_INTERVAL).await;
                }
            }
        }
    }

    /// Completes when the subscriber's queue is closed, and the client has had time to read the reason.
    async fn closed(&self) {
        if timeout(AUTHENTICATION_TIMEOUT, self.outbox.closed()).await.is_err() {
            self.keep_slot();
            self.outbox.closed().await;
        }
        self.connection.admission.end_protection();
        sleep(CLOSE_TIMEOUT).await;
    }
}

impl Drop for Subscriber<'_> {
    fn drop(&mut self) {
        self.outbox.close(close_code::GOING_AWAY, String::new());
        self.hub.lock().disconnect(self.id);
    }
}

/// Runs until the connection has ended.
pub(crate) async fn serve(
    upgraded: Upgraded,
    hub: &SharedHub,
    budgets: &CpuBudgets,
    private: Option<Arc<dyn PrivateChannel>>,
    connection: &Arc<Connection>,
) {
    let config = WebSocketConfig::default()
        .read_buffer_size(1024)
        .write_buffer_size(2 * FRAGMENT_BYTES)
        .max_write_buffer_size(8 * FRAGMENT_BYTES)
        .max_message_size(Some(REQUEST_BYTES_MAX))
        .max_frame_size(Some(REQUEST_BYTES_MAX));
    let socket = Throttled::new(TokioIo::new(upgraded));
    let socket = Transport::from_raw_socket(socket, Role::Server, Some(config)).await;
    let (sink, stream) = socket.split();
    let (id, outbox) = hub.lock().connect(connection.peer.ip());
    let subscriber =
        Subscriber { hub, id, outbox: Arc::clone(&outbox), connection, budgets, statuses_due: Notify::new() };
    let evict = Arc::new(Notify::new());
    let socket = Socket { peer: connection.peer, outbox: Arc::clone(&outbox), evict: Arc::clone(&evict) };
    let signed_writers = private.as_ref().map(|channel| channel.writers());
    let intercept = match private {
        Some(channel) => channel.connect(socket, Arc::clone(connection)),
        None => Box::new(Some),
    };
    tokio::select! {
        () = receive(stream, intercept, &subscriber) => {}
        () = send(sink, &outbox, signed_writers) => {}
        () = subscriber.send_first_statuses() => {}
        () = subscriber.closed() => {}
        () = connection.admission.evicted() => {}
        () = evict.notified() => {}
    }
}

async fn receive(mut stream: SplitStream<Transport>, mut intercept: Interceptor, subscriber: &Subscriber<'_>) {
    let outbox = &subscriber.outbox;
    let mut throttle = Throttle::default();
    let mut pings = 0;
    loop {
        throttle.admit().await;
        let Ok(received) = timeout(PING_INTERVAL, stream.next()).await else {
            if pings == PINGS_MAX {
                let reason = format!("no response to {PINGS_MAX} pings");
                outbox.close(close_code::POLICY_VIOLATION, reason);
            }
            pings += 1;
            outbox.ping();
            continue;
        };
        pings = 0;
        let (code, reason) = match received {
            Some(Ok(message @ (Message::Text(_) | Message::Binary(_)))) => {
                if let Some(request) = intercept(message.into_data()) {
                    subscriber.handle_request(&request).await;
                }
                continue;
            }
            // The library responds to Ping and Close.
            Some(Ok(_)) => continue,
            None | Some(Err(Error::Io(_))) => return,
            Some(Err(Error::Capacity(_))) => {
                (close_code::TOO_BIG, format!("a request has at most {REQUEST_BYTES_MAX} bytes; split it"))
            }
            Some(Err(Error::Protocol(ProtocolError::ResetWithoutClosingHandshake))) => return,
            Some(Err(_)) => (close_code::PROTOCOL_ERROR, "invalid WebSocket frame".to_owned()),
        };
        outbox.close(code, reason);
        return sleep(ERROR_LINGER).await;
    }
}

/// Returns only after an error. Once the connection is signed, it continues on `signed_writers`.
async fn send(mut sink: SplitSink<Transport, Message>, outbox: &Arc<Outbox>, signed_writers: Option<Handle>) {
    let must_move = || signed_writers.is_some() && outbox.is_signed();
    if send_until(&mut sink, outbox, must_move).await.is_ok()
        && let Some(runtime) = signed_writers
    {
        // Dropping the set ends the task.
        let mut task = JoinSet::new();
        let outbox = Arc::clone(outbox);
        task.spawn_on(async move { send_until(&mut sink, &outbox, || false).await }, &runtime);
        task.join_next().await;
    }
}

/// Each batch of frames is one write.
async fn send_until(
    sink: &mut SplitSink<Transport, Message>,
    outbox: &Outbox,
    is_done: impl Fn() -> bool,
) -> Result<(), Error> {
    let mut frames = Vec::new();
    while !is_done() {
        outbox.take(&mut frames);
        if frames.is_empty() {
            outbox.filled().await;
            continue;
        }
        for frame in frames.drain(..) {
            sink.feed(message(frame)).await?;
        }
        sink.flush().await?;
    }
    Ok(())
}

fn message(frame: Frame) -> Message {
    match frame {
        Frame::Text { bytes, is_first, is_last } => {
            let data = if is_first { Data::Text } else { Data::Continue };
            Message::Frame(WireFrame::message(bytes, OpCode::Data(data), is_last))
        }
        Frame::Ping => Message::Ping(Bytes::new()),
        Frame::Close { code, reason } => Message::Close(Some(CloseFrame { code: code.into(), reason: reason.into() })),
    }
}
