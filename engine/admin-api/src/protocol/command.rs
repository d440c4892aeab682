//! The list of admin commands. The submodules have the arguments of those that change trading.
//!
//! A doc comment on a command or an argument is both `--help` text and the entry in docs/reference/admin-protocol.md.
//! It names no unit for an argument, because the command line takes `30s` where JSON takes an integer.

mod day;
mod instrument;
mod order;
mod order_entry;
mod risk;

use super::declare::{OPERATE, VIEW, commands, declaration};
use super::*;
pub use day::*;
pub use instrument::*;
use lockstep_config::Role;
pub use order::*;
pub use order_entry::*;
pub use risk::*;

commands! {
    /// The subcommands of `lockstep admin`.
    AdminCommand {
        /// Open the trading day that is due by the calendar, or today's. If the venue never closes and a day is open,
        /// this ends that day and begins the next one; `--date` must then name the next date.
        #[command(name = "open-day")]
        OpenDay(OpenDay) -> CommandResult, OPERATE.verify("admin show day");

        /// Close the trading day now: day orders are cancelled and streams end.
        #[command(name = "close-day")]
        CloseDay -> CommandResult, OPERATE.confirm("it closes the trading day").verify("admin show day");

        /// Close the trading day after a delay, during which `keep-day` can cancel the close.
        ///
        /// The announcement is in the log, so it survives a restart and a failover.
        #[command(name = "close-day-in")]
        CloseDayIn(CloseDayIn) -> CommandResult, OPERATE.verify("admin show day");

        /// Cancel a close that `close-day-in` announced.
        #[command(name = "keep-day")]
        KeepDay -> CommandResult, OPERATE.verify("admin show day");

        /// Reopen a day that was closed by mistake, as a new trading session (`20261217B`); cancelled day orders do not
        /// return.
        #[command(name = "reopen-day")]
        ReopenDay -> CommandResult, OPERATE.verify("admin show day");

        /// Halt one instrument or all: new orders and replaces are rejected, cancels are accepted.
        #[command(name = "halt")]
        Halt(Instruments) -> CommandResult, OPERATE.verify("admin show instruments");

        /// Resume trading in one instrument or all.
        #[command(name = "resume")]
        Resume(Instruments) -> CommandResult, OPERATE.verify("admin show instruments");

        /// Close one instrument or all: like a halt, but reported as closed.
        #[command(name = "close")]
        Close(Instruments) -> CommandResult, OPERATE.verify("admin show instruments");

        /// Set any trading state of one instrument or all; an auction started this way lasts until another command ends
        /// it.
        #[command(name = "set-state")]
        SetState(SetState) -> CommandResult, OPERATE.verify("admin show instruments");

        /// Start an auction that ends automatically.
        #[command(name = "start-auction")]
        StartAuction(StartAuction) -> CommandResult, OPERATE.verify("admin show instruments");

        /// Replace the daily schedule of an instrument; a transition without a time does not happen automatically.
        #[command(name = "set-schedule")]
        SetSchedule(SetSchedule) -> CommandResult, OPERATE;

        /// Set the reference price, which centres the price band and breaks ties between auction prices. Bids above the
        /// new band and offers below it are cancelled.
        #[command(name = "set-reference-price")]
        SetReferencePrice(SetReferencePrice) -> CommandResult, OPERATE;

        /// Delist an instrument and cancel its open orders.
        #[command(name = "retire")]
        RetireInstrument(RetireInstrument) -> CommandResult,
            OPERATE.confirm("it delists the instrument").verify("admin show instruments");

        /// Record the settlement price of an expired or retired contract. To correct the price, repeat the command with
        /// another one. That is possible until the next trading day begins, when the contract is deleted.
        #[command(name = "settle")]
        SettleInstrument(SettleInstrument) -> CommandResult,
            OPERATE.confirm("it settles the contract").verify("admin show instruments");

        /// Define a firm.
        #[command(skip)]
        DefineFirm(DefineFirm) -> CommandResult, OPERATE;

        /// Define a session, or change the given fields of one.
        #[command(skip)]
        DefineSession(DefineSession) -> CommandResult, OPERATE;

        /// Define an instrument, or change the given fields of one.
        #[command(skip)]
        DefineInstrument(DefineInstrument) -> CommandResult, OPERATE;

        /// Disable order entry; open orders stay and can be cancelled.
        #[command(name = "disable")]
        Disable(Disable) -> CommandResult, OPERATE.verify("admin show sessions");

        /// Kill switch: disable order entry and cancel all open orders. For a firm or the whole venue, it also refuses
        /// the withdrawals that a wallet program sends.
        #[command(name = "kill")]
        Kill(Scope) -> CommandResult, OPERATE.confirm("it cancels all open orders").verify("admin show sessions");

        /// Enable order entry again. For the venue, this also ends a cancel-only window, and resumes trading after
        /// possible data loss.
        #[command(name = "enable")]
        Enable(Scope) -> CommandResult, OPERATE.verify("admin show sessions");

        /// Close a session's connection; cancel-on-disconnect applies at once, and the user may log in again.
        #[command(name = "disconnect")]
        DisconnectSession(DisconnectSession) -> CommandResult, OPERATE.verify("admin show sessions");

        /// Cancel all open orders that match every given filter.
        #[command(name = "mass-cancel")]
        MassCancel(MassCancel) -> CommandResult,
            OPERATE.confirm("it cancels the matching orders").verify("admin show orders SESSION");

        /// Cancel the open quantity of one order.
        #[command(name = "cancel-order")]
        CancelOrder(CancelOrder) -> CommandResult,
            OPERATE.confirm("it cancels the order").verify("admin show orders SESSION");

        /// Break a trade of the current day; both sides are notified.
        #[command(name = "break-trade")]
        BreakTrade(BreakTrade) -> CommandResult, OPERATE.confirm("it breaks the trade");

        /// Set risk limits of a session or a firm; 0 means no limit, and omitted limits are unchanged.
        #[command(name = "set-limits")]
        SetLimits(SetLimits) -> CommandResult, OPERATE;

        /// Set the rate at which a quote currency counts towards notional limits. Open orders are revalued at once.
        #[command(name = "set-rate")]
        SetRate(SetRate) -> CommandResult, OPERATE;

        /// Limit the request rate of a session.
        #[command(name = "set-throttle")]
        SetThrottle(SetThrottle) -> CommandResult, OPERATE;

        /// Set the market-maker protection of a session or one of its groups; without limits, remove it.
        #[command(name = "set-protection")]
        SetProtection(SetProtection) -> CommandResult, OPERATE;

        /// Reset a tripped market-maker protection, so that new orders are accepted again.
        #[command(name = "reset-protection")]
        ResetProtection(ResetProtection) -> CommandResult, OPERATE;

        /// Set a firm's net position, excluding today's trades.
        #[command(name = "set-position", allow_negative_numbers = true)]
        SetPosition(SetPosition) -> CommandResult, OPERATE;

        /// Credit a firm's balance. It takes effect once for each id, so it is safe to repeat.
        #[command(name = "deposit")]
        Deposit(TransferFunds) -> CommandResult, OPERATE.verify("admin show balances");

        /// Debit a firm's available balance. It takes effect once for each id, so it is safe to repeat.
        ///
        /// Pay out only when `admin show withdrawal` succeeds with the same arguments.
        #[command(name = "withdraw")]
        Withdraw(TransferFunds) -> CommandResult, OPERATE.verify("admin show balances");

        /// Move an amount from one firm's available balance to another firm, in one step. It is safe to repeat.
        #[command(name = "transfer")]
        TransferBetween(TransferBetween) -> CommandResult, OPERATE.verify("admin show balances");

        /// Correct a firm's balance when an asset's balances do not add up to its supply (deposits minus withdrawals).
        ///
        /// The command does not change the supply. It can only reduce the difference between the balances and the
        /// supply, and needs the same approval as a transfer (docs/how-to/wrong-ledger.md). It is safe to repeat.
        #[command(name = "book-difference")]
        BookDifference(BookDifference) -> CommandResult, OPERATE.verify("admin show balances");

        /// Cancel a deposit, withdrawal or transfer that awaits a second operator, so that it can never take effect.
        ///
        /// `lockstep feature operators` lists the waiting transfers. It is safe to repeat.
        #[command(name = "cancel-transfer")]
        CancelTransfer(CancelTransfer) -> CommandResult, OPERATE.verify("feature operators");

        /// Execute a program's transfers in the order of their numbers. Each number takes effect once, so it is safe to
        /// repeat.
        ///
        /// Book and pay out only what drop copy reports (docs/how-to/wallet.md).
        #[command(skip)]
        Transfers(TransferBatch) -> BatchResult, Attributes { role: Role::Transfer, ..OPERATE };

        /// Limit the decimal places of an asset's deposits and withdrawals.
        #[command(name = "set-precision")]
        SetPrecision(SetPrecision) -> CommandResult, OPERATE.verify("admin export");

        /// Set how long a session has to reconnect after a failover or a day's start, before cancel-on-disconnect
        /// applies.
        #[command(name = "set-grace")]
        SetGrace(SetGrace) -> CommandResult, OPERATE;

        /// Raise capacities while the venue trades; omitted ones are unchanged.
        ///
        /// Refused unless every node has the memory. Matching pauses while the tables grow; clients stay connected.
        #[command(name = "set-capacity")]
        SetCapacity(SetCapacity) -> CommandResult,
            OPERATE.confirm("a capacity cannot be lowered again").verify("admin show capacity");

        /// Set which optional fields a session receives; requires the feature `attribution`.
        #[command(name = "set-protocol-level")]
        SetProtocolLevel(SetProtocolLevel) -> CommandResult, OPERATE;

        /// Compare a definition file with the venue, and apply the difference entirely or not at all.
        ///
        /// The reply has the `difference` and, unless nothing differs or it is a dry run, the record that commits it.
        #[command(skip)]
        ApplyDefinition(ApplyDefinition) -> CommandResult, OPERATE.verify("admin apply FILE --dry-run");

        /// Send a piece of a definition file that does not fit into one request. The leader retains two such files.
        #[command(skip)]
        UploadDefinition(UploadDefinition) -> (), OPERATE;

        /// The venue's definition as a file, without password hashes.
        #[command(skip)]
        ExportDefinition -> ExportedDefinition, VIEW;

        /// Permit kernel bypass for one session or all, or make their connections fall back to the kernel.
        ///
        /// If a connection cannot fall back yet, the command is refused and the venue keeps retrying.
        #[command(name = "bypass")]
        SetBypass(SetBypass) -> BypassStatus, OPERATE.on_this_node().verify("admin show bypass");

        /// Start capturing bypassed packets, and return those since the last request. Poll at least once a second; the
        /// capture ends after five seconds without a request.
        #[command(skip)]
        CapturePackets -> PacketsView, OPERATE.on_this_node();

        /// Request a snapshot. Fails with `not_found` on a node without the agent `snapshot`.
        #[command(skip)]
        TakeSnapshot -> SnapshotView, OPERATE.on_this_node();

        /// Restart this node with another binary; if that fails to start, the previous one runs again.
        ///
        /// Only root and the node's own user may run it. Only one node of a cluster restarts at a time, and the restart
        /// is refused if the quorum would be lost. A leader first transfers leadership. The command line waits for the
        /// outcome. A program that uses the admin socket gets a response at once, and must poll `show_restart`.
        #[command(name = "restart")]
        RestartNode(RestartNode) -> RestartView, OPERATE.on_this_node().verify("admin show restart");

        /// Request the leader's permission to stop a node. `restart_node` sends it; it writes nothing to the log.
        ///
        /// If the node is the leader, its successor grants the turn.
        #[command(skip)]
        TakeRestartTurn(TakeRestartTurn) -> (), OPERATE;

        /// End a node's turn before it expires. Refused until the node has rejoined the cluster.
        #[command(skip)]
        ReturnRestartTurn(ReturnRestartTurn) -> (), OPERATE;

        /// Report the progress of `lockstep upgrade` or `rollback` on one host, and get that on the others. Repeat it
        /// at least once a second. When all members are `ready`, the leader writes the back-out record.
        #[command(skip)]
        ReportUpgrade(ReportUpgrade) -> UpgradeView, OPERATE;
    }

    /// The subcommands of `lockstep admin show`.
    ShowCommand {
        /// Version, log position, trading day, counts and free disk space.
        #[command(name = "status")]
        ShowStatus -> StatusView, VIEW;

        /// The trading day.
        #[command(name = "day")]
        ShowDay -> DayView, VIEW;

        /// The capacities (orders, instruments, sessions and so on), the memory that they need, and what each node can
        /// hold.
        #[command(name = "capacity")]
        ShowCapacity -> CapacityView, VIEW;

        /// The node's counters.
        #[command(name = "counters")]
        ShowCounters -> Vec<CounterView>, VIEW;

        /// All firms, by id.
        #[command(name = "firms")]
        ShowFirms -> Vec<FirmView>, VIEW;

        /// All sessions, by id.
        #[command(name = "sessions")]
        ShowSessions -> Vec<SessionView>, VIEW;

        /// All instruments, ordered by their locate code in ITCH.
        #[command(name = "instruments")]
        ShowInstruments -> Vec<InstrumentView>, VIEW;

        /// A firm with its risk limits and their usage.
        #[command(name = "firm")]
        ShowFirm(ShowFirm) -> FirmDetail, VIEW;

        /// A session with its risk limits, throttle and protections, and their usage.
        #[command(name = "session")]
        ShowSession(ShowSession) -> SessionDetail, VIEW;

        /// An instrument's rules, schedule, statistics and running auction.
        #[command(name = "instrument")]
        ShowInstrument(ShowInstrument) -> InstrumentDetail, VIEW;

        /// The price levels of an order book, best first.
        #[command(name = "book")]
        ShowBook(ShowBook) -> BookView, VIEW;

        /// A session's open orders, oldest order reference first.
        #[command(name = "orders")]
        ShowOrders(ShowOrders) -> OrdersView, VIEW;

        /// Positions by firm, by instrument, or both.
        #[command(name = "positions")]
        ShowPositions(ShowPositions) -> Vec<PositionView>, VIEW;

        /// The total, held and available balances of one firm or all, the collected fees, and each asset's supply
        /// (deposits minus withdrawals).
        #[command(name = "balances")]
        ShowBalances(ShowBalances) -> Vec<AccountView>, VIEW;

        /// Check that a withdrawal made with `admin withdraw` is safe to pay out.
        ///
        /// The command succeeds only if a withdrawal with exactly these arguments has been applied and is on the disk
        /// of a standby. You can run it on any node. If the venue has no standby, the command proves only that the
        /// withdrawal is on a disk at this site, and says so.
        #[command(name = "withdrawal")]
        ShowWithdrawal(TransferFunds) -> StoredTransferView, VIEW;

        /// The day's prices and volume, for one instrument or all.
        #[command(name = "statistics")]
        ShowStatistics(ShowStatistics) -> Vec<StatisticsView>, VIEW;

        /// A trade of the current day that can still be broken.
        #[command(name = "trade")]
        ShowTrade(ShowTrade) -> TradeView, VIEW;

        /// The data path of each session, and the reason for any kernel fallback.
        #[command(name = "bypass")]
        ShowBypass -> BypassStatus, VIEW;

        /// Whether the node has completed its start, and the outcome of its last `restart`.
        #[command(name = "restart")]
        ShowRestart -> RestartStatus, VIEW;

        /// The state of a requested snapshot. Poll until it is no longer `waiting`.
        #[command(skip)]
        ShowSnapshot(ShowSnapshot) -> SnapshotView, VIEW;
    }

    /// The subcommands of `lockstep cluster`.
    ClusterCommand {
        /// Show the leader, and each node's health and replication lag, the gateways and the backup.
        ///
        /// A standalone node responds with `not_found`.
        #[command(name = "status")]
        ShowCluster -> ClusterView, VIEW;

        /// The cluster as seen by the leader, which alone has the replication lag and health of all nodes.
        #[command(skip)]
        ShowLeaderView -> ClusterView, Attributes { is_forwarded: true, ..VIEW };

        /// `show_restart` of the leader, which has the verdict of its probation.
        #[command(skip)]
        ShowLeaderRestart -> RestartStatus, Attributes { is_forwarded: true, ..VIEW };

        /// Transfer leadership, for example before maintenance.
        ///
        /// Responds when another node is the leader.
        #[command(name = "transfer")]
        TransferLeadership(TransferLeadership) -> TransferView, OPERATE;

        /// Add an empty node while the cluster trades.
        ///
        /// To resume after an interruption, repeat the command with the node's id. A program that uses the admin socket
        /// must repeat its request until `state` is `done`.
        #[command(name = "add")]
        AddNode(AddNode) -> MembershipChange, OPERATE;

        /// Replace a failed node with an empty one while the cluster trades.
        ///
        /// The command is safe to repeat. A program that uses the admin socket must repeat its request until `state` is
        /// `done`. Refused for the leader, and for a node that is connected and healthy.
        #[command(name = "replace")]
        ReplaceNode(ReplaceNode) -> MembershipChange, OPERATE.confirm("the node is removed permanently");

        /// Remove a node while the cluster trades.
        ///
        /// The command is safe to repeat. A program that uses the admin socket must repeat its request until `state` is
        /// `done`. Refused for the leader, and if too few of the remaining nodes respond.
        #[command(name = "remove")]
        RemoveNode(RemoveNode) -> MembershipChange, OPERATE.confirm("the node is removed permanently");

        /// Set the acknowledgement policy (durability mode) while the cluster trades.
        ///
        /// On the admin socket, a reply with `done` means that the change is committed.
        #[command(name = "policy")]
        SetPolicy(SetPolicy) -> PolicyView, OPERATE;

        /// Switch over to the standby site without data loss. It is safe to repeat.
        ///
        /// The standbys become voters and the voters standbys. Every standby must respond to a ping and have caught up.
        /// Responds when a new voter is the leader. Once the change has begun, the only error is `timed_out`.
        #[command(name = "switch-site")]
        SwitchSite(SwitchSite) -> SwitchView, OPERATE;

        /// Force-promote this node after quorum is lost and the other nodes are fenced.
        ///
        /// The node first probes its peers for at most 5 s. It refuses if it reaches a leader, a node that has a
        /// leader, or a quorum; if a peer is alive but does not accept its connection; if a connected peer has a longer
        /// log; or if more records could be lost than `--accept-loss` allows. Clients can log in once the node is
        /// serving. The venue then accepts only cancels until you run `lockstep admin enable --venue`.
        #[command(name = "promote")]
        PromoteNode(PromoteNode) -> PromotionView, OPERATE.on_this_node();

        /// Resume from the longest available log after a quorum may have lost acknowledged records.
        ///
        /// Run it on the node with the longest log, and only if no absent node can be started. The venue then accepts
        /// only cancels until you run `lockstep admin enable --venue`.
        #[command(name = "recover")]
        AcceptLoss(AcceptLoss) -> (), OPERATE.on_this_node().confirm("acknowledged records may be lost");

        /// Permanently skip a poison record: a log record that crashes every node that applies it.
        ///
        /// A standalone node must be stopped first. Refused if any node has applied the record, or if it was never
        /// committed.
        #[command(name = "skip")]
        SkipPoison(SkipPoison) -> CommandResult, OPERATE.confirm("the record is never applied");
    }

    /// The subcommands of `lockstep feature`.
    FeatureCommand {
        /// List the features that this node supports, with their current values.
        #[command(name = "list")]
        ShowFeatures -> Vec<FeatureView>, VIEW;

        /// Show each node's release and capabilities; a feature can be activated only if all nodes support it.
        #[command(name = "nodes")]
        ShowFeatureNodes -> Vec<NodeCapabilities>, VIEW;

        /// Show how a feature affects the open orders. Fails with `not_found` on a node without the agent `snapshot`.
        #[command(skip)]
        ShowFeatureOrders(ShowFeatureOrders) -> FeatureOrders, VIEW;

        /// Show how many operators a feature change requires, and the change and the transfers that await confirmation.
        #[command(skip)]
        ShowFeatureOperators -> FeatureOperators, VIEW;

        /// Check whether an activation would be accepted now; changes nothing.
        #[command(skip)]
        CheckFeature(FeatureValue) -> FeatureChecked, VIEW;

        /// Set the value of a feature.
        #[command(skip)]
        ActivateFeature(FeatureValue) -> CommandResult, OPERATE.verify("feature list");

        /// Revert the last change of a feature, from the next record on; also drops a scheduled change.
        #[command(name = "revert")]
        RevertFeature(RevertFeature) -> CommandResult, OPERATE.verify("feature list");

        /// Make an active feature permanent: its value can no longer be changed or reverted.
        #[command(name = "finalise")]
        FinaliseFeature(FinaliseFeature) -> CommandResult,
            OPERATE.confirm("the feature becomes permanent").verify("feature list");

        /// Confirm a change that another operator requested.
        #[command(name = "confirm")]
        ConfirmFeature(ConfirmFeature) -> CommandResult, OPERATE.verify("feature list");

        /// Set how many operators a feature change requires.
        #[command(skip)]
        SetFeatureOperators(SetFeatureOperators) -> CommandResult, OPERATE.verify("feature operators");

        /// Type-check and store an order rule; requires the feature `rules`.
        ///
        /// The reply has its number in `rule`. It has no effect until `activate_feature` has that value, and the rule's
        /// name or, for an unnamed rule, `order_rule`.
        #[command(skip)]
        DefineRule(DefineRule) -> CommandResult, OPERATE.verify("rule show");

        /// Set fields of an order rule for one firm or instrument; requires the feature `named_rules`.
        #[command(skip)]
        SetRuleFields(SetRuleFields) -> CommandResult, OPERATE.verify("rule show");

        /// The stored order rules, by number.
        #[command(skip)]
        ShowRules -> Vec<RuleView>, VIEW;

        /// The state of an order rule in force, for one instrument, all instruments or all firms; empty without a
        /// rule.
        #[command(skip)]
        ShowRuleState(ShowRuleState) -> Vec<RuleStateView>, VIEW;
    }
}

impl Command {
    /// The declared attributes.
    pub fn attributes(&self) -> Attributes {
        self.declaration().attributes
    }

    /// Returns whether the command only reads.
    pub fn is_view(&self) -> bool {
        self.attributes().role == VIEW.role
    }

    /// Returns whether the request may be repeated, with the same idempotency key, after an unknown outcome. Membership
    /// commands name their target state. A transfer without a successor would move the leadership again.
    pub fn is_safe_to_retry(&self) -> bool {
        let has_no_target = matches!(self, Self::TransferLeadership(TransferLeadership { to: None, .. }));
        self.attributes().is_forwarded && !has_no_target
    }

    /// Returns whether the request can change anything. Queries and the probing forms of cluster commands cannot.
    pub fn has_effect(&self) -> bool {
        match self {
            Self::ReplaceNode(replace) => replace.by.is_some(),
            Self::AddNode(add) => add.node.is_some(),
            Self::ApplyDefinition(apply) => !apply.dry_run,
            Self::UploadDefinition(_) => false,
            Self::SetPolicy(set) => !set.dry_run,
            Self::PromoteNode(promote) => !promote.dry_run,
            Self::RestartNode(restart) => !restart.dry_run,
            Self::TakeRestartTurn(turn) => !turn.dry_run,
            Self::ReportUpgrade(report) => report.stage == UpgradeStage::Ready,
            _ => !self.is_view(),
        }
    }
}
