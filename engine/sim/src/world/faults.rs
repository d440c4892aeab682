//! Injects faults: what goes wrong, when, and how it heals.

use super::World;
use super::{links, releases};
use crate::actors::operator::Operator;
use crate::invariant::{Invariant, Violation};
use crate::plan::fault::FaultKind;
use crate::plan::scenario::Scenario;
use crate::random::Random;
use lockstep_admin_api::protocol::{ApplyDefinition, Command, OpenDay, TransferLeadership};
use lockstep_config::{FEED_DIRECTORY, JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_journal::storage::{Fault, FaultChance, FaultPlan, MemoryStorage};
use lockstep_net::Link;
use std::time::Duration;

const DISK_WAIT_NS_MAX: u64 = 300_000_000;
/// A leadership transfer takes less than this; clients send in every step meanwhile.
const RUSH_NS: u64 = 20_000_000;
/// Suspended order entry resumes after this time, even if its node has not become leader again.
const PREEMPTION_NS_MAX: u64 = 1_000_000_000;

/// When a kind of fault is next injected.
#[derive(Clone, Debug)]
pub struct Due {
    pub kind: FaultKind,
    pub at_ns: u64,
    interval: Duration,
    random: Random,
}

impl Due {
    pub fn all(seed: u64, scenario: &Scenario, chosen: &[FaultKind]) -> Vec<Self> {
        let due = |kind: &FaultKind| {
            let interval = match kind {
                FaultKind::Kill => scenario.kill_interval.or(kind.interval())?,
                _ => kind.interval()?,
            };
            let mut random = Random::new(seed, kind.name());
            Some(Self { kind: *kind, at_ns: random.around(interval), interval, random })
        };
        chosen.iter().filter_map(due).collect()
    }
}

/// `has_power`: the host never loses power, because its policy does not survive that.
pub fn disk_plan(seed: u64, chosen: &[FaultKind], has_power: bool) -> FaultPlan {
    let honest =
        [(Fault::Fail, 60), (Fault::NoSpace, 30), (Fault::ShortWrite, 60), (Fault::PowerCut, 60), (Fault::Torn, 60)];
    let slow = [(Fault::Stall(30_000_000), 2_000), (Fault::Stall(900_000_000), 100)];
    // Only a power cut ends it.
    let hanging = [(Fault::Hang, 20)];
    let lying = |per_million| [Fault::Flip, Fault::Misdirect, Fault::Lost].map(|fault| (fault, per_million));
    let mut chances = Vec::new();
    let mut add = |faults: &[(Fault, u32)], path: &str| {
        let chance = |(fault, per_million): &(Fault, u32)| FaultChance {
            fault: *fault,
            per_million: *per_million,
            path: path.to_owned(),
        };
        chances.extend(faults.iter().map(chance));
    };
    for kind in chosen {
        match kind {
            FaultKind::Disk => {
                add(&honest, "");
                // Only about one torn write in ten leaves a batch with its header and without all of its records.
                add(&[(Fault::Torn, 1_000)], JOURNAL_DIRECTORY);
            }
            FaultKind::SlowDisk => {
                add(&slow, "");
                if chosen.contains(&FaultKind::PowerCut) {
                    add(&hanging, "");
                }
            }
            FaultKind::LyingDisk => add(&lying(100), JOURNAL_DIRECTORY),
            // Much more often than in the journal: nothing is lost, because these files are rebuilt
            // from the log.
            FaultKind::DamagedStreams => add(&lying(1_000), STREAM_DIRECTORY),
            FaultKind::DamagedFeed => add(&lying(200), FEED_DIRECTORY),
            _ => {}
        }
    }
    let cuts_power = |fault: Fault| matches!(fault, Fault::PowerCut | Fault::Torn);
    chances.retain(|chance| !has_power || !cuts_power(chance.fault));
    FaultPlan { seed, chances, ..FaultPlan::default() }
}

/// Counts the faults that the hosts have injected, and their disks from their plans. Call it once, at the end of a run.
pub fn count_disk_faults(world: &World) {
    for fault in world.machines.iter().flat_map(|machine| &machine.fired) {
        world.trace.count_fault(*fault);
    }
    for hit in world.machines.iter().flat_map(|m| m.disk.hits()) {
        world.trace.count_fault(match hit.fault {
            Fault::Fail | Fault::NoSpace | Fault::ShortWrite | Fault::PowerCut | Fault::Torn => FaultKind::Disk,
            Fault::Stall(_) | Fault::Hang => FaultKind::SlowDisk,
            Fault::Flip | Fault::Misdirect | Fault::Lost if hit.path.starts_with(JOURNAL_DIRECTORY) => {
                FaultKind::LyingDisk
            }
            _ if hit.path.starts_with(FEED_DIRECTORY) => FaultKind::DamagedFeed,
            Fault::Flip | Fault::Misdirect | Fault::Lost => FaultKind::DamagedStreams,
        });
    }
}

/// Injects every fault that is due.
pub fn inject_due(world: &mut World) -> Result<(), Violation> {
    return_leadership(world);
    for at in 0..world.faults.len() {
        if world.now_ns < world.faults[at].at_ns || waits_for_disk(at, world) {
            continue;
        }
        let mut due = world.faults[at].clone();
        due.at_ns = world.now_ns + due.random.around(due.interval);
        let injected = inject(world, due.kind, &mut due.random);
        if due.kind == FaultKind::Days && !world.auditor.day().open {
            // Reopen soon: there is no trading meanwhile.
            due.at_ns = world.now_ns + due.random.around(Duration::from_secs(2));
        }
        world.faults[at] = due;
        injected?;
    }
    Ok(())
}

/// Suspends the leader's order entry, and transfers leadership to another node.
fn preempt_order_entry(world: &mut World) {
    if let Some(at) = world.leader() {
        world.trace.note(format_args!("order entry of node {at} is suspended"));
        world.machines[at].preempt_order_entry(PREEMPTION_NS_MAX);
        let command = Command::TransferLeadership(TransferLeadership::default());
        command_node(world, at, command, None);
        world.rush_until_ns = world.now_ns + RUSH_NS;
    }
}

/// Moves leadership back to a node whose order entry is suspended, as soon as another node serves.
fn return_leadership(world: &mut World) {
    for at in 0..world.machines.len() {
        if world.machines[at].awaits_leadership
            && let Some(leader) = world.leader().filter(|leader| *leader != at)
        {
            world.machines[at].awaits_leadership = false;
            let to = Some(world.machines[at].config.cluster.node);
            let command = Command::TransferLeadership(TransferLeadership { to, force: false });
            command_node(world, leader, command, None);
        }
    }
}

/// Whether to delay a crash until a disk operation is in flight. Half of the kills and power cuts
/// wait briefly for that, because a crash between two writes tests little.
fn waits_for_disk(at: usize, world: &mut World) -> bool {
    let due = &world.faults[at];
    let is_crash = matches!(due.kind, FaultKind::Kill | FaultKind::PowerCut);
    if !is_crash || due.at_ns % 2 == 1 || world.now_ns > due.at_ns + DISK_WAIT_NS_MAX {
        return false;
    }
    let mut disks = world.machines.iter().map(|machine| machine.disk.inner());
    !disks.any(MemoryStorage::has_pending_operations) || !world.random.happens(20)
}

fn inject(world: &mut World, kind: FaultKind, random: &mut Random) -> Result<(), Violation> {
    let at = random.below(world.machines.len() as u64) as usize;
    let is_up = world.machines[at].node.is_some();
    match kind {
        FaultKind::Kill if is_up => {
            world.trace.note(format_args!("node {at} is killed"));
            world.kill(at);
            world.note_kill_for_cluster_command();
            world.trace.count_fault(kind);
        }
        FaultKind::PowerCut => {
            world.cut_power(at)?;
            world.trace.count_fault(kind);
        }
        FaultKind::Stop if is_up => {
            world.trace.note(format_args!("node {at} gets SIGTERM"));
            world.stop(at);
            world.trace.count_fault(kind);
        }
        FaultKind::BitRot => {
            world.rot(at, random);
            // So that the log has finished segments.
            world.rush_until_ns = world.now_ns + RUSH_NS / 4;
        }
        // A host that is down may be damaged, and its bytes would count as an intact copy.
        FaultKind::Blackout if world.machines.iter().all(|machine| machine.node.is_some()) => {
            world.rush(random.around(Duration::from_millis(1)))?;
            world.black_out(random)?;
        }
        FaultKind::PowerFailure => world.fail_power(random)?,
        FaultKind::Outage => world.begin_outage(random)?,
        FaultKind::FullDisk => fill_disk(world, at, random),
        FaultKind::Clock => move_clock(world, at, random),
        FaultKind::Network => change_network(world, random),
        FaultKind::Tampering => links::tamper(world, at, random),
        FaultKind::KeyRotation => links::rotate_key(world, at),
        FaultKind::Clients => {
            let client = random.below(world.clients.len() as u64) as usize;
            world.trace.note(format_args!("session {} disconnects", world.clients[client].session));
            if world.clients[client].is_ready() {
                world.trace.count_fault(kind);
            }
            world.clients[client].cut();
        }
        FaultKind::Operator if is_up => {
            let command =
                if random.happens(10) { edit_configuration(world, random)? } else { world.operator.some_command() };
            command_node(world, at, command, Some(kind));
        }
        FaultKind::Days if is_up => command_node(world, at, change_day(world), Some(kind)),
        FaultKind::Poison => {
            let client = random.below(world.clients.len() as u64) as usize;
            world.clients[client].poison();
        }
        FaultKind::Features if is_up => {
            let command = releases::change_features(world, random);
            command_node(world, at, command, Some(kind));
        }
        FaultKind::Rules if is_up => world.change_rule(at, random)?,
        FaultKind::Funds => world.transfer_funds(random)?,
        FaultKind::RuleCrash => world.crash_during_swap(random)?,
        FaultKind::Releases if is_up => releases::restart(world, at, random),
        FaultKind::Sites => world.change_sites(random)?,
        FaultKind::SlowHardState => {
            let mean = Duration::from_millis(*random.pick(&[10, 100, 1_000]));
            world.trace.note(format_args!("hard-state writes of host {at} stall"));
            world.machines[at].stall_hard_state(random.around(mean));
        }
        FaultKind::Moves => world.move_node(at, random)?,
        FaultKind::Names => world.fail_name_server(at, random),
        FaultKind::ClientInterface => world.fail_client_interface(random),
        FaultKind::DatagramLoss | FaultKind::DatagramDuplication | FaultKind::DatagramReordering => {
            world.change_datagram_rate(kind, random)
        }
        FaultKind::Subscribers => world.disturb_subscriber(at, random),
        FaultKind::DamagedFeed => {
            world.damage_feed(at, random);
        }
        FaultKind::Isolation => world.isolate(at, random),
        FaultKind::Preemption => preempt_order_entry(world),
        FaultKind::Transfers => {
            let command = Command::TransferLeadership(TransferLeadership::default());
            command_node(world, at, command, Some(kind));
            world.rush_until_ns = world.now_ns + RUSH_NS;
        }
        FaultKind::FrozenLeader => world.freeze_leader(random),
        _ if FaultKind::GATEWAY.contains(&kind) => world.disturb_gateways(kind, random),
        _ => {}
    }
    Ok(())
}

pub(super) fn command_node(world: &mut World, at: usize, command: Command, fault: Option<FaultKind>) {
    if let Some(node) = &world.machines[at].node {
        world.operator.send_as(fault, &node.commands, command, &world.trace);
    }
}

fn edit_configuration(world: &mut World, random: &mut Random) -> Result<Command, Violation> {
    // All nodes of a cluster get the same file.
    let before = random.clone();
    for machine in &mut world.machines {
        *random = before.clone();
        let edited = machine.configure(|config| Operator::edit(random, config));
        edited.map_err(|e| {
            Violation::new(Invariant::ExpectedExit, format!("cannot access the simulator's own files: {e}"))
        })?;
    }
    let text = crate::venue::text(&world.machines[0].config);
    // The node's settings have temporary paths, which would reach the log through the command's fingerprint.
    let entries = &text[text.find("[[firm]]").expect("the venue has firms")..];
    let (apply, uploads) = ApplyDefinition::new("venue.toml", entries);
    assert!(uploads.is_empty(), "the simulated venue is small");
    let dry_run = random.happens(20);
    Ok(Command::ApplyDefinition(ApplyDefinition { dry_run, ..apply }))
}

fn change_day(world: &World) -> Command {
    let day = world.auditor.day();
    if day.open {
        Command::CloseDay
    } else {
        Command::OpenDay(OpenDay {
            date: Some(next_date(day.date)),
            far_ahead: world.machines[0].config.day.never_closes(),
        })
    }
}

/// This is good enough for a few days: every month has 28.
fn next_date(date: u32) -> u32 {
    match date % 100 {
        0..=27 => date + 1,
        _ if date / 100 % 100 == 12 => (date / 10_000 + 1) * 10_000 + 101,
        _ => (date / 100 + 1) * 100 + 1,
    }
}

fn fill_disk(world: &mut World, at: usize, random: &mut Random) {
    use lockstep_journal::storage::Storage;
    let disk = world.machines[at].disk.inner();
    let Ok(space) = disk.space() else { return };
    let is_full = space.size < 1 << 40;
    let used = space.size - space.free;
    let size = if is_full {
        1 << 40
    } else {
        world.trace.count_fault(FaultKind::FullDisk);
        used + random.below(3 << 20)
    };
    disk.set_size(size);
    world.trace.note(format_args!("the disk of host {at} has {} free bytes", size - used));
}

fn move_clock(world: &mut World, at: usize, random: &mut Random) {
    let true_ns = world.true_ns();
    let machine = &mut world.machines[at];
    match random.below(4) {
        0 => machine.set_drift(0),
        1 => {
            machine.set_drift(random.below(1_000) as i64 - 500);
            world.trace.count_fault(FaultKind::Clock);
        }
        2 => machine.set_wall_ns(true_ns),
        _ => {
            let step_ns = random.below(12_000_000_000) as i64 - 6_000_000_000;
            machine.set_wall_ns(machine.wall_ns().saturating_add_signed(step_ns));
            world.trace.count_fault(FaultKind::Clock);
        }
    }
    let ahead_ms = (machine.wall_ns() as i64 - true_ns as i64) / 1_000_000;
    world.trace.note(format_args!("the clock of host {at} is moved: {ahead_ms} ms ahead"));
}

fn change_network(world: &mut World, random: &mut Random) {
    let mut client = world.clients[random.below(world.clients.len() as u64) as usize].host;
    let at = random.below(world.machines.len() as u64) as usize;
    let node = world.machines[at].host;
    if world.is_cluster() && random.happens(60) {
        // The link between two nodes.
        let other = at + 1 + random.below(world.machines.len() as u64 - 1) as usize;
        client = world.machines[other % world.machines.len()].host;
    }
    let change = random.below(6);
    if change <= 3 {
        world.trace.count_fault(FaultKind::Network);
    }
    let what = match change {
        0 => {
            world.network.cut(node, client);
            "outbound traffic is dropped"
        }
        1 => {
            world.network.cut(client, node);
            "inbound traffic is dropped"
        }
        2 => {
            world.network.black_hole_connections(client, node);
            "its connections go silent"
        }
        3 => {
            // Tiny segments are used only sometimes, because each one needs a step.
            let segment_bytes_max = match random.below(8) {
                0 => 1 + random.below(12),
                _ => 30 + random.below(400),
            };
            let usual = world.usual_link(node, client);
            let link = Link {
                delay: usual.delay + Duration::from_micros(random.below(20_000)),
                jitter: Duration::from_micros(random.below(20_000)),
                segment_bytes_max: segment_bytes_max as u32,
                resets_per_million: random.below(5_000) as u32,
                ..usual
            };
            world.network.set_link(node, client, link);
            world.network.set_link(client, node, link);
            "its link is slow, trickles and resets"
        }
        _ => {
            world.network.heal_all();
            "every partition is healed"
        }
    };
    world.trace.note(format_args!("network of {client} to {node}: {what}"));
}

/// Stops fault injection, and heals every fault.
pub fn end(world: &mut World) {
    world.faults.clear();
    world.network.intercept(|_, _, _| ());
    world.end_address_faults();
    world.end_feed_faults();
    world.end_gateway_faults();
    world.end_of_sites();
    world.end_cluster_commands();
    world.network.heal_all();
    let now_ns = world.now_ns;
    let true_ns = world.true_ns();
    for client in &mut world.clients {
        client.end_faults(now_ns);
    }
    world.machines.iter_mut().for_each(|m| m.heal(true_ns));
    let nodes = world.machines.iter().map(|machine| machine.host);
    let hosts: Vec<_> = nodes.chain(world.clients.iter().map(|m| m.host)).collect();
    for from in &hosts {
        for to in hosts.iter().filter(|to| *to != from) {
            world.network.set_link(*from, *to, world.usual_link(*from, *to));
        }
    }
}

/// Opens a trading day and lets all clients trade, whatever was commanded before.
pub fn open_for_all(world: &mut World) {
    let Some(leader) = world.leader() else {
        return;
    };
    if !world.auditor.day().open {
        command_node(world, leader, change_day(world), None);
    }
    for command in Operator::resume_commands() {
        command_node(world, leader, command, None);
    }
}
