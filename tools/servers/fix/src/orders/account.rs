//! On a broker session, Account (1) is the code of the customer's firm. On any other it is only echoed.
//!
//! **Invariant:** the Account in a broker's report is the firm for which the venue has the order. So an Account is
//! never truncated, and no request changes it. The answer to a request that names one customer has nothing of
//! another customer's order, because a backend may pass it on.

use super::Orders;
use super::echo::Echo;
use super::refusal::{Reason, Refusal};
use super::table::Order;
use lockstep_client::request::firm_code;

impl Orders {
    /// The firm of a new order; `None` for the session's own.
    pub(super) fn required_firm(&self, request: &Echo) -> Result<Option<[u8; 4]>, Refusal> {
        if self.is_broker == Some(true) && request.account().is_none() {
            let text = "Account (1) is missing; on a broker session it must be the code of the customer's firm";
            return Err(Refusal::new(Reason::UnknownAccount, text));
        }
        self.named_firm(request)
    }

    /// The firm that a request names. `None` if the request has no Account, or the Account is only echoed.
    pub(super) fn named_firm(&self, request: &Echo) -> Result<Option<[u8; 4]>, Refusal> {
        if !self.account_is_firm {
            return Ok(None);
        }
        let Some(account) = request.account() else { return Ok(None) };
        let Some(firm) = firm_code(account) else {
            let account = account.escape_ascii();
            let text = format!("Account (1) is {account}; it must be a firm's code, which has 1 to 4 characters");
            return Err(Refusal::new(Reason::UnknownAccount, text));
        };
        Ok(Some(firm))
    }

    /// Whether a request names another customer than that of `order`.
    pub(super) fn names_other_firm(&self, request: &Echo, order: &Order) -> bool {
        self.account_is_firm && request.account().is_some() && request.account() != order.id.echo.account()
    }

    /// A cancel, replace or status request may omit the Account, but must not name another customer.
    pub(super) fn check_same_firm(&self, request: &Echo, order: &Order) -> Result<(), Refusal> {
        if self.named_firm(request)?.is_none() || !self.names_other_firm(request, order) {
            return Ok(());
        }
        let named = request.account().unwrap_or_default().escape_ascii();
        let text = format!("Account (1) is {named}, but the order has another; repeat that, or omit the field");
        Err(Refusal::new(Reason::UnknownAccount, text))
    }
}
