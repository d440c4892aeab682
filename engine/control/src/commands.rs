//! Passes commands to the control worker without the admin socket, for tests and the simulator.

use crate::admin::{Call, CommandContext, Ticket};
use lockstep_admin_api::protocol::{Command, Declaration, Outcome, Problem, ProblemCode, Request};
use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};

/// A queue of commands. They are executed or forwarded like those of the admin socket.
#[derive(Clone, Debug, Default)]
pub struct Commands(Arc<Mutex<Queues>>);

#[derive(Debug, Default)]
struct Queues {
    new: VecDeque<(Call, Declaration, Sender<Outcome>)>,
    waiting: Vec<(Ticket, Declaration, Sender<Outcome>)>,
}

impl Commands {
    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Queues a command for execution under this identity at the worker's next step. For a list, the outcome is the
    /// first page.
    pub fn give(&self, command: Command, identity: &str) -> Receiver<Outcome> {
        self.request(Request::new(command), identity)
    }

    /// Like [`Self::give`], for a whole request.
    pub fn request(&self, request: Request, identity: &str) -> Receiver<Outcome> {
        self.queue(&request.clone(), Ok(request), identity)
    }

    /// Like [`Self::request`], but this node acts like an earlier release, which cannot parse the request.
    pub fn request_of_later_release(&self, request: &Request, identity: &str) -> Receiver<Outcome> {
        let problem = Problem::new(ProblemCode::Malformed, "request: unknown variant");
        self.queue(request, Err((request.id, problem)), identity)
    }

    fn queue(&self, request: &Request, parsed: Result<Request, (u64, Problem)>, identity: &str) -> Receiver<Outcome> {
        let (outcome, reply) = channel();
        let declaration = request.command.declaration();
        let call = Call { content: request.content(), request: parsed, identity: identity.to_owned() };
        self.queues().new.push_back((call, declaration, outcome));
        reply
    }

    pub(crate) async fn serve(&self, context: &mut CommandContext) {
        loop {
            self.queues().waiting.retain(|(ticket, declaration, outcome)| {
                let Some(response) = ticket.take() else {
                    return true;
                };
                let response = (declaration.decode_response)(&response);
                // The sender need not wait for the result.
                let _ = outcome.send(response.expect("a response of this release").outcome);
                false
            });
            let Some((call, declaration, outcome)) = self.queues().new.pop_front() else {
                return;
            };
            let ticket = context.handle_call(call).await;
            self.queues().waiting.push((ticket, declaration, outcome));
        }
    }
}
