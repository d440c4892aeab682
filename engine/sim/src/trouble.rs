//! Causes trouble: what goes wrong, when, and how it ends.

use crate::operator::Operator;
use crate::random::Random;
use crate::release;
use crate::rule::{Broken, Rule};
use crate::scenario::{Scenario, Trouble};
use crate::world::World;
use lockstep_api::admin::protocol::{Command, OpenDay, Reload, TransferLeadership};
use lockstep_api::config::{JOURNAL_FOLDER, STREAM_FOLDER};
use lockstep_journal::storage::{Fault, FaultChance, FaultPlan, MemoryStorage};
use lockstep_net::Link;
use std::time::Duration;

const DISK_PATIENCE_NS: u64 = 300_000_000;
/// A leader hands over within this time.
const RUSH_NS: u64 = 20_000_000;
/// A suspended gateway resumes after this time, even if its node has not become leader again.
const PREEMPTION_NS_MAX: u64 = 1_000_000_000;

/// When a kind of trouble occurs next.
#[derive(Clone, Debug)]
pub struct Due {
    trouble: Trouble,
    pub at_ns: u64,
    interval: Duration,
    random: Random,
}

impl Due {
    pub fn all(seed: u64, scenario: &Scenario, chosen: &[Trouble]) -> Vec<Self> {
        let due = |trouble: &Trouble| {
            let interval = match trouble {
                Trouble::Kill => scenario.kill_interval.or(trouble.interval())?,
                _ => trouble.interval()?,
            };
            let mut random = Random::new(seed, trouble.name());
            Some(Self {
                trouble: *trouble,
                at_ns: random.around(interval),
                interval,
                random,
            })
        };
        chosen.iter().filter_map(due).collect()
    }
}

/// The troubles of one run.
pub fn choose(seed: u64, scenario: &Scenario, without: &[Trouble]) -> Vec<Trouble> {
    let comes = |trouble: &Trouble| {
        let is_drawn = Random::new(seed, trouble.name()).happens(50);
        (!scenario.is_mixed || is_drawn) && !without.contains(trouble)
    };
    scenario.troubles.iter().copied().filter(comes).collect()
}

/// `has_power`: the host never loses it, because answers leave before the disk has the batch.
pub fn disk_plan(seed: u64, chosen: &[Trouble], has_power: bool) -> FaultPlan {
    let honest = [
        (Fault::Fail, 60),
        (Fault::NoSpace, 30),
        (Fault::ShortWrite, 60),
        (Fault::PowerCut, 60),
        (Fault::Torn, 60),
    ];
    let slow = [
        (Fault::Stall(30_000_000), 2_000),
        (Fault::Stall(900_000_000), 100),
    ];
    // Only a power cut ends it.
    let hanging = [(Fault::Hang, 20)];
    let lying = |per_million| {
        [Fault::Flip, Fault::Misdirect, Fault::Lost].map(|fault| (fault, per_million))
    };
    let mut chances = Vec::new();
    let mut add = |faults: &[(Fault, u32)], path: &str| {
        let chance = |(fault, per_million): &(Fault, u32)| FaultChance {
            fault: *fault,
            per_million: *per_million,
            path: path.to_owned(),
        };
        chances.extend(faults.iter().map(chance));
    };
    for trouble in chosen {
        match trouble {
            Trouble::Disk => {
                add(&honest, "");
                // Only about one torn write in ten leaves a batch with its header and without all of its records.
                add(&[(Fault::Torn, 1_000)], JOURNAL_FOLDER);
            }
            Trouble::SlowDisk => {
                add(&slow, "");
                if chosen.contains(&Trouble::PowerCut) {
                    add(&hanging, "");
                }
            }
            Trouble::LyingDisk => add(&lying(100), JOURNAL_FOLDER),
            // Much more often than in the journal: nothing is lost, because these files are made from the log again.
            Trouble::DamagedStreams => add(&lying(1_000), STREAM_FOLDER),
            _ => {}
        }
    }
    let cuts_power = |fault: Fault| matches!(fault, Fault::PowerCut | Fault::Torn);
    chances.retain(|chance| !has_power || !cuts_power(chance.fault));
    FaultPlan {
        seed,
        chances,
        ..FaultPlan::default()
    }
}

/// Counts the faults that the hosts have injected, and their disks from their plans. Call it once, at the end of a run.
pub fn count_disk_faults(world: &World) {
    for fault in world.machines.iter().flat_map(|machine| &machine.fired) {
        world.diary.count_fault(*fault);
    }
    for hit in world.machines.iter().flat_map(|m| m.disk.hits()) {
        world.diary.count_fault(match hit.fault {
            Fault::Fail | Fault::NoSpace | Fault::ShortWrite | Fault::PowerCut | Fault::Torn => {
                Trouble::Disk
            }
            Fault::Stall(_) | Fault::Hang => Trouble::SlowDisk,
            Fault::Flip | Fault::Misdirect | Fault::Lost
                if hit.path.starts_with(JOURNAL_FOLDER) =>
            {
                Trouble::LyingDisk
            }
            Fault::Flip | Fault::Misdirect | Fault::Lost => Trouble::DamagedStreams,
        });
    }
}

/// Causes every trouble that is due.
pub fn come(world: &mut World) -> Result<(), Broken> {
    return_leadership(world);
    for at in 0..world.troubles.len() {
        if world.now_ns < world.troubles[at].at_ns || waits_for_disk(at, world) {
            continue;
        }
        let mut due = world.troubles[at].clone();
        due.at_ns = world.now_ns + due.random.around(due.interval);
        let happened = happen(world, due.trouble, &mut due.random);
        if due.trouble == Trouble::Days && !world.auditor.day().open {
            // In the meantime nobody trades.
            due.at_ns = world.now_ns + due.random.around(Duration::from_secs(2));
        }
        world.troubles[at] = due;
        happened?;
    }
    Ok(())
}

/// Suspends the leader's gateway, and moves leadership to another node.
fn preempt_gateway(world: &mut World) {
    if let Some(at) = world.leader() {
        world
            .diary
            .note(format_args!("the gateway of node {at} is suspended"));
        world.machines[at].preempt_gateway(PREEMPTION_NS_MAX);
        let command = Command::TransferLeadership(TransferLeadership::default());
        command_node(world, at, command, None);
        world.rush_until_ns = world.now_ns + RUSH_NS;
    }
}

/// Moves leadership back to a node whose gateway is suspended, as soon as another node serves.
fn return_leadership(world: &mut World) {
    for at in 0..world.machines.len() {
        if world.machines[at].awaits_leadership
            && let Some(leader) = world.leader().filter(|leader| *leader != at)
        {
            world.machines[at].awaits_leadership = false;
            let to = Some(world.machines[at].config.cluster.node);
            let command = Command::TransferLeadership(TransferLeadership { to });
            command_node(world, leader, command, None);
        }
    }
}

/// Whether to wait until the disk is at work. Half of the kills and power cuts do this for a short time, because a
/// death between two writes shows little.
fn waits_for_disk(at: usize, world: &mut World) -> bool {
    let due = &world.troubles[at];
    let is_death = matches!(due.trouble, Trouble::Kill | Trouble::PowerCut);
    if !is_death || due.at_ns % 2 == 1 || world.now_ns > due.at_ns + DISK_PATIENCE_NS {
        return false;
    }
    let mut disks = world.machines.iter().map(|machine| machine.disk.inner());
    !disks.any(MemoryStorage::is_at_work) || !world.random.happens(20)
}

fn happen(world: &mut World, trouble: Trouble, random: &mut Random) -> Result<(), Broken> {
    let mut at = random.below(world.machines.len() as u64) as usize;
    // In a group only the leader executes commands. The other nodes name the leader.
    let is_command = matches!(
        trouble,
        Trouble::Operator | Trouble::Days | Trouble::Features | Trouble::Transfers
    );
    if is_command && world.is_group() && !random.happens(10) {
        at = world.leader().unwrap_or(at);
    }
    let is_up = world.machines[at].node.is_some();
    match trouble {
        Trouble::Kill if is_up => {
            world.diary.note(format_args!("node {at} is killed"));
            world.kill(at);
            world.diary.count_fault(trouble);
        }
        Trouble::PowerCut => {
            world.cut_power(at)?;
            world.diary.count_fault(trouble);
        }
        Trouble::Stop if is_up => {
            world.diary.note(format_args!("node {at} is asked to stop"));
            world.stop(at);
            world.diary.count_fault(trouble);
        }
        Trouble::FullDisk => fill_disk(world, at, random),
        Trouble::Clock => move_clock(world, at, random),
        Trouble::Network => change_network(world, random),
        Trouble::Members => {
            let member = random.below(world.members.len() as u64) as usize;
            world.diary.note(format_args!(
                "session {} vanishes",
                world.members[member].session
            ));
            if world.members[member].is_ready() {
                world.diary.count_fault(trouble);
            }
            world.members[member].cut();
        }
        Trouble::Operator if is_up => {
            let command = match random.happens(10) {
                true => edit_configuration(world, random)?,
                false => world.operator.some_command(),
            };
            command_node(world, at, command, Some(trouble));
        }
        Trouble::Days if is_up => command_node(world, at, change_day(world), Some(trouble)),
        Trouble::Poison => {
            let member = random.below(world.members.len() as u64) as usize;
            world.members[member].poison();
        }
        Trouble::Features if is_up => {
            let command = release::change_rules(world, random);
            command_node(world, at, command, Some(trouble));
        }
        Trouble::Releases if is_up => release::restart(world, at, random),
        Trouble::Sites => world.change_sites(random)?,
        Trouble::SlowHardState => {
            let mean = Duration::from_millis(*random.pick(&[10, 100, 1_000]));
            world
                .diary
                .note(format_args!("hard-state writes of host {at} stall"));
            world.machines[at].stall_hard_state(random.around(mean));
        }
        Trouble::Preemption => preempt_gateway(world),
        Trouble::Transfers => {
            let command = Command::TransferLeadership(TransferLeadership::default());
            command_node(world, at, command, Some(trouble));
            world.rush_until_ns = world.now_ns + RUSH_NS;
        }
        _ => {}
    }
    Ok(())
}

fn command_node(world: &mut World, at: usize, command: Command, fault: Option<Trouble>) {
    if let Some(node) = &world.machines[at].node {
        world
            .operator
            .give_as(fault, &node.commands, command, &world.diary);
    }
}

fn edit_configuration(world: &mut World, random: &mut Random) -> Result<Command, Broken> {
    // All nodes of a group get the same file.
    let before = random.clone();
    for machine in &mut world.machines {
        *random = before.clone();
        let edited = machine.configure(|config| Operator::edit(random, config));
        edited
            .map_err(|e| Broken::new(Rule::Refusals, format!("the simulator's own files: {e}")))?;
    }
    let apply = !random.happens(20);
    Ok(Command::Reload(Reload { apply }))
}

fn change_day(world: &World) -> Command {
    let day = world.auditor.day();
    match day.open {
        true => Command::CloseDay,
        false => Command::OpenDay(OpenDay {
            date: Some(next_date(day.date)),
        }),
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
    let Ok(room) = disk.room() else { return };
    let is_full = room.size < 1 << 40;
    let used = room.size - room.free;
    let size = if is_full {
        1 << 40
    } else {
        world.diary.count_fault(Trouble::FullDisk);
        used + random.below(3 << 20)
    };
    disk.set_size(size);
    world.diary.note(format_args!(
        "the disk of host {at} has {} free bytes",
        size - used
    ));
}

fn move_clock(world: &mut World, at: usize, random: &mut Random) {
    let true_ns = world.true_ns();
    let machine = &mut world.machines[at];
    match random.below(4) {
        0 => machine.set_drift(0),
        1 => {
            machine.set_drift(random.below(1_000) as i64 - 500);
            world.diary.count_fault(Trouble::Clock);
        }
        2 => machine.set_wall_ns(true_ns),
        _ => {
            let leap_ns = random.below(12_000_000_000) as i64 - 6_000_000_000;
            machine.set_wall_ns(machine.wall_ns().saturating_add_signed(leap_ns));
            world.diary.count_fault(Trouble::Clock);
        }
    }
    let ahead_ms = (machine.wall_ns() as i64 - true_ns as i64) / 1_000_000;
    world.diary.note(format_args!(
        "the clock of host {at} is moved: {ahead_ms} ms ahead"
    ));
}

fn change_network(world: &mut World, random: &mut Random) {
    let mut member = world.members[random.below(world.members.len() as u64) as usize].host;
    let at = random.below(world.machines.len() as u64) as usize;
    let node = world.machines[at].host;
    if world.is_group() && random.happens(60) {
        // The link between two nodes.
        let other = at + 1 + random.below(world.machines.len() as u64 - 1) as usize;
        member = world.machines[other % world.machines.len()].host;
    }
    let change = random.below(6);
    if change <= 3 {
        world.diary.count_fault(Trouble::Network);
    }
    let what = match change {
        0 => {
            world.network.cut(node, member);
            "nothing arrives there"
        }
        1 => {
            world.network.cut(member, node);
            "nothing comes from there"
        }
        2 => {
            world.network.forget_connections(member, node);
            "its connections go silent"
        }
        3 => {
            // Single bytes are tried only sometimes, because each one needs a step.
            let segment_bytes_max = match random.below(8) {
                0 => 1 + random.below(12),
                _ => 30 + random.below(400),
            };
            let link = Link {
                delay: Duration::from_micros(random.below(20_000)),
                jitter: Duration::from_micros(random.below(20_000)),
                segment_bytes_max: segment_bytes_max as u32,
                resets_per_million: random.below(5_000) as u32,
                ..Link::default()
            };
            world.network.set_link(node, member, link);
            world.network.set_link(member, node, link);
            "its link is slow, trickles and resets"
        }
        _ => {
            world.network.heal_all();
            "every cut is healed"
        }
    };
    world
        .diary
        .note(format_args!("network of {member} to {node}: {what}"));
}

/// Ends all trouble, and repairs what was broken.
pub fn end(world: &mut World) {
    world.troubles.clear();
    world.end_of_sites();
    world.end_cluster_commands();
    world.network.heal_all();
    let (now_ns, true_ns) = (world.now_ns, world.true_ns());
    for member in &mut world.members {
        member.come_back(now_ns);
    }
    world.machines.iter_mut().for_each(|m| m.heal(true_ns));
    let nodes = world.machines.iter().map(|machine| machine.host);
    let hosts: Vec<_> = nodes.chain(world.members.iter().map(|m| m.host)).collect();
    for from in &hosts {
        for to in hosts.iter().filter(|to| *to != from) {
            world.network.set_link(*from, *to, Link::default());
        }
    }
}

/// Opens a trading day and lets all members trade, whatever was commanded before.
pub fn open_for_all(world: &mut World) {
    let Some(leader) = world.leader() else {
        return;
    };
    if !world.auditor.day().open {
        command_node(world, leader, change_day(world), None);
    }
    for command in Operator::calm_commands() {
        command_node(world, leader, command, None);
    }
}
