//! The progress of searches for the oldest retained trading session, which outlives a login attempt.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};

/// For each user whose search for the oldest retained trading session has not ended, the last name that the venue does
/// not have. Each name costs a login, so a throttled search takes several attempts.
#[derive(Default)]
pub struct Searches(Mutex<HashMap<Vec<u8>, [u8; 10]>>);

impl Searches {
    pub fn lock(&self) -> MutexGuard<'_, HashMap<Vec<u8>, [u8; 10]>> {
        self.0.lock().expect("a panic ends the process")
    }
}
