//! The effect of a feature on live orders. The snapshot agent does the dry run on its own copy of
//! the state, so no order is delayed.

use super::state::FeatureSnapshot;
use super::{check, feature_of};
use crate::admin::context::CommandContext;
use crate::admin::views;
use lockstep_admin_api::protocol::{
    Command, FeatureChecked, FeatureOrders, FeatureOrdersRow, FeatureValue, PendingChange, Problem,
};
use lockstep_core::{Feature, StateMachine, operator_name};
use lockstep_record::event::Refusal;
use lockstep_storage::snapshot::{TriedOrders, try_feature};
use std::time::Duration;

/// The agent reads new batches every 50 ms, and checks a million orders in less than that.
const TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(5);

/// Why a feature could not be tried on the live orders.
#[derive(Debug, thiserror::Error)]
enum TrialError {
    #[error(
        "the `snapshot` agent, which checks them, is not running on this node; use `--dir DIR` with its data directory"
    )]
    NoAgent,
    #[error("the `snapshot` agent is busy or still catching up; try again")]
    Busy,
}

impl CommandContext {
    /// Validates an activation, with a dry run on all live orders if it affects them.
    pub(in crate::admin) async fn check_feature(
        &mut self,
        wanted: &FeatureValue,
        identity: &str,
    ) -> Result<FeatureChecked, Problem> {
        let command = super::rule_names::resolved(&self.queries, &Command::ActivateFeature(wanted.clone())).await?;
        let Command::ActivateFeature(wanted) = &command else { unreachable!("only the name has changed") };
        self.check_own_support(&command)?;
        let (mut checked, _) = check(&self.queries, &self.explainer(), wanted).await?;
        let current = FeatureSnapshot::now(&self.queries).await?;
        let by_other =
            |change: &PendingChange| operator_name(change.by.as_bytes()) != operator_name(identity.as_bytes());
        if checked.refusal.is_none() && current.needs_confirmation && current.pending.as_ref().is_some_and(by_other) {
            let why = Refusal::FeaturePending;
            checked.refusal = Some(self.explainer().refusal(why, &command, &current));
        }
        let feature = feature_of(&wanted.name)?;
        if wanted.symbol.is_none() && feature.concerns_live_orders() {
            match self.try_orders(feature).await {
                Ok(orders) => checked.add_orders(orders),
                Err(why) => checked.not_checked = Some(why.to_string()),
            }
        }
        Ok(checked)
    }

    /// The live orders that a feature affects.
    pub(in crate::admin) async fn feature_orders(&mut self, name: &str) -> Result<FeatureOrders, Problem> {
        let feature = feature_of(name)?;
        if !feature.concerns_live_orders() {
            return Ok(FeatureOrders::default());
        }
        self.try_orders(feature).await.map_err(|why| views::not_found(why.to_string()))
    }

    async fn try_orders(&mut self, feature: &'static Feature) -> Result<FeatureOrders, TrialError> {
        let Some(request) = &self.snapshots else {
            return Err(TrialError::NoAgent);
        };
        let steps = self.queries.steps();
        request.trials.ask(feature);
        let until_ns = steps.now_ns() + TIMEOUT.as_nanos() as u64;
        let tried = steps.wait_until(until_ns, PAUSE, || request.trials.take());
        match tried.await.flatten() {
            Some(tried) => Ok(view(tried)),
            None => Err(TrialError::Busy),
        }
    }
}

/// The live orders that a feature affects, in a state that a tool has replayed from the log.
pub fn orders_in(machine: &StateMachine, name: &str) -> Result<FeatureOrders, Problem> {
    let feature = feature_of(name)?;
    Ok(if feature.concerns_live_orders() { view(try_feature(machine, feature)) } else { FeatureOrders::default() })
}

fn view(tried: TriedOrders) -> FeatureOrders {
    let mut rows: Vec<_> = tried
        .rows
        .into_iter()
        .map(|row| FeatureOrdersRow {
            symbol: views::text(&row.symbol),
            firm: views::text(&row.code),
            orders: row.orders,
            first: row.first.iter().map(u64::to_string).collect(),
        })
        .collect();
    rows.sort_by_key(|row| std::cmp::Reverse(row.orders));
    FeatureOrders {
        sequence: tried.sequence,
        checked: tried.tried,
        unmigratable: tried.unmigratable,
        cancelled_by_revert: tried.cancelled_by_revert,
        rows,
    }
}
