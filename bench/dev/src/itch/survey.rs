//! Scans a file before the replay for orders that execute ahead of orders with higher priority.
//!
//! A price-time priority book cannot reproduce that, so the plan gives each of them its own book.

use super::reader::{ItchError, ItchFile, ItchKind};
use crate::market::book::{FileBook, FileOrder};
use std::collections::BTreeSet;

/// The results of the scan, which the plan needs in advance.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Survey {
    /// The first order reference of each chain that executes out of priority.
    pub out_of_priority: BTreeSet<u64>,
}

/// Reads the file to its end, or up to `messages_max` messages.
pub fn survey(file: &mut ItchFile, messages_max: u64) -> Result<Survey, ItchError> {
    let mut survey = Survey::default();
    let mut book = FileBook::default();
    while let Some(message) = file.next_message()? {
        if message.number > messages_max {
            break;
        }
        // Inconsistent messages are ignored here; the plan counts them.
        match message.kind {
            ItchKind::Add { order, side, shares, price, .. } => {
                let terms = FileOrder::new(message.locate, order, side, shares, price);
                book.add(order, terms);
            }
            ItchKind::Execute { order, shares, .. } => {
                if let Some(terms) = book.get(order)
                    && !book.is_first(order)
                {
                    survey.out_of_priority.insert(terms.root);
                }
                book.take(order, shares);
            }
            ItchKind::Cancel { order, shares } => {
                book.take(order, shares);
            }
            ItchKind::Delete { order } => {
                book.remove(order);
            }
            ItchKind::Replace { original, order, shares, price } => {
                // The plan skips a replace whose new reference is live, and keeps the original.
                if (order == original || book.get(order).is_none())
                    && let Some(before) = book.remove(original)
                {
                    let terms = FileOrder { price, open: shares, ..before };
                    book.add(order, terms);
                }
            }
            ItchKind::Stock { .. } | ItchKind::Other(_) => {}
        }
    }
    Ok(survey)
}
