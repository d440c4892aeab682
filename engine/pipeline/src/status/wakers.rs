//! Wakes the thread of an agent for which there is new work.

use lockstep_config::{AgentName, Idle, ThreadConfig};
use lockstep_net::Waker;
use std::io;

/// One waker for each thread with the idle strategy `park`, by the agents on it. Without such threads, waking costs a
/// load.
#[derive(Clone, Debug, Default)]
pub struct Wakers([Option<Waker>; AgentName::ALL.len() + AgentName::OPTIONAL.len()]);

impl Wakers {
    /// # Errors
    /// If the system has no file descriptors left.
    pub fn new(threads: &[ThreadConfig]) -> io::Result<Self> {
        let mut wakers = Self::default();
        for thread in threads.iter().filter(|thread| thread.idle == Idle::Park) {
            let waker = Waker::new()?;
            for agent in &thread.agents {
                wakers.0[*agent as usize] = Some(waker.clone());
            }
        }
        Ok(wakers)
    }

    /// The waker of the agent's thread. `None` if that thread does not park.
    pub fn of(&self, agent: AgentName) -> Option<Waker> {
        self.0[agent as usize].clone()
    }

    /// The wakers of all threads that park, once for each agent.
    pub fn all(&self) -> impl Iterator<Item = Waker> {
        self.0.iter().flatten().cloned()
    }

    /// Wakes the agent's thread if it is parked. Call this after the work was made visible.
    #[inline]
    pub fn wake(&self, agent: AgentName) {
        if let Some(waker) = &self.0[agent as usize] {
            waker.wake();
        }
    }
}
