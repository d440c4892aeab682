//! Limits the processor time that public requests take, for each client and in total (decision 0149).
//!
//! Work is delayed, never refused. Each client has at most one step in the queue for the total, so the clients are
//! served round-robin, however many connections they have.

use crate::admission::Client;
use crate::clock::Now;
use crate::throttle::Budget;
use rustix::time::{ClockId, clock_gettime};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::sleep;

/// The processor time that an idle client has saved up. A token is a microsecond.
const BURST_US: u32 = 100_000;
/// The total is the budget of so many clients.
const CLIENTS_AT_FULL_RATE: u32 = 2;
/// Added to each step, for what cannot be measured in it: reading the request, and waking threads.
const OVERHEAD_US: u32 = 20;

#[derive(Debug)]
pub struct CpuBudgets {
    /// The threads that do this work.
    pub runtime: Handle,
    period_ns: u64,
    clients: Mutex<Clients>,
    all_addresses: Share,
    /// The keys have their own total, so that no number of addresses delays the market data on a signed connection.
    all_keys: Share,
}

#[derive(Debug, Default)]
struct Clients {
    shares: HashMap<Client, Arc<Share>>,
    /// The size at which the shares with a full budget are removed.
    sweep_at: usize,
}

#[derive(Debug)]
struct Share {
    /// A fair lock, so that waiting steps run in order of arrival.
    queue: tokio::sync::Mutex<()>,
    budget: Mutex<Budget>,
}

impl CpuBudgets {
    /// Each client gets `percent` of one core.
    pub fn new(runtime: Handle, percent: usize) -> Arc<Self> {
        let period_ns = 100_000 / percent as u64;
        let total = || Share::new(BURST_US * CLIENTS_AT_FULL_RATE, period_ns / u64::from(CLIENTS_AT_FULL_RATE));
        Arc::new(Self { runtime, period_ns, clients: Mutex::default(), all_addresses: total(), all_keys: total() })
    }

    /// Waits until neither the client nor the total is in debt, runs `step`, and charges its processor time to both.
    pub async fn run<T>(&self, client: Client, step: impl FnOnce() -> T) -> T {
        let own = self.share(client);
        let total = match client {
            Client::Address(_) => &self.all_addresses,
            Client::Key(_) => &self.all_keys,
        };
        let _head_of_queue = own.acquire().await;
        // The steps of different clients may run in parallel.
        drop(total.acquire().await);
        let began = thread_time();
        let result = step();
        let cost_us = ((thread_time() - began).as_micros() as u32).saturating_add(OVERHEAD_US);
        let now_ns = Now::read().monotonic_ns;
        own.budget().charge(cost_us, now_ns);
        total.budget().charge(cost_us, now_ns);
        result
    }

    fn share(&self, client: Client) -> Arc<Share> {
        let mut clients = self.clients.lock().expect("a panic ends the process");
        if clients.shares.len() > clients.sweep_at {
            let now_ns = Now::read().monotonic_ns;
            clients.shares.retain(|_, share| Arc::strong_count(share) > 1 || !share.budget().is_full(now_ns));
            clients.sweep_at = 2 * clients.shares.len();
        }
        Arc::clone(clients.shares.entry(client).or_insert_with(|| Arc::new(Share::new(BURST_US, self.period_ns))))
    }
}

impl Share {
    fn new(burst_us: u32, period_ns: u64) -> Self {
        Self { queue: tokio::sync::Mutex::default(), budget: Mutex::new(Budget::new(burst_us, period_ns)) }
    }

    async fn acquire(&self) -> tokio::sync::MutexGuard<'_, ()> {
        let head_of_queue = self.queue.lock().await;
        loop {
            let wait_ns = self.budget().wait_ns(Now::read().monotonic_ns);
            if wait_ns == 0 {
                return head_of_queue;
            }
            sleep(Duration::from_nanos(wait_ns)).await;
        }
    }

    fn budget(&self) -> MutexGuard<'_, Budget> {
        self.budget.lock().expect("a panic ends the process")
    }
}

/// This thread's processor time. Unlike the elapsed time, it does not charge a client for the host's other load.
fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("it is not negative")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Waker};

    fn address(host: u8) -> Client {
        Client::at([10, 0, 0, host].into())
    }

    /// Returns whether the step has run without waiting.
    fn runs_at_once(budgets: &CpuBudgets, client: Client, cost_us: u32) -> bool {
        let step = || {
            let end = thread_time() + Duration::from_micros(cost_us.into());
            while thread_time() < end {}
        };
        pin!(budgets.run(client, step)).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn a_debt_delays_its_address_and_many_debts_delay_all_addresses_but_no_key() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let _context = runtime.enter();
        // Nothing is repaid while the test runs.
        let period_ns = 1_000_000_000;
        let total = || Share::new(2 * BURST_US, period_ns);
        let budgets = CpuBudgets {
            runtime: Handle::current(),
            period_ns,
            clients: Mutex::default(),
            all_addresses: total(),
            all_keys: total(),
        };
        assert!(runs_at_once(&budgets, address(1), BURST_US + 1_000));
        assert!((2..9).all(|host| runs_at_once(&budgets, address(host), 0)));
        assert!(!runs_at_once(&budgets, address(1), 0));
        assert!(runs_at_once(&budgets, address(2), BURST_US));
        assert!(!runs_at_once(&budgets, address(9), 0));
        assert!(runs_at_once(&budgets, Client::Key(1), 0));

        (10..=255).for_each(|host| drop(budgets.share(address(host))));
        assert!(budgets.clients.lock().unwrap().shares.len() < 20, "only those that owe something are kept");
    }
}
