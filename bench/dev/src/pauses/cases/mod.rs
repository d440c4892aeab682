//! All cases. A record kind or an admin command that no case covers is a compile error.
//!
//! In admin commands, session 1 and firm 1 are the maker, and `I1` is the instrument with the deep book.

mod bare;
mod calendar;
mod cancels;
mod definitions;
mod features;
mod queries;
mod rare;
mod trading;

use super::case::Case;
use lockstep_admin_api::protocol::Command;
use lockstep_record::Kind;

/// The cases that remove all orders come late, so that the others share one set of them.
const GROUPS: &[&[Case]] = &[
    features::CASES,
    queries::CASES,
    definitions::CASES,
    trading::CASES,
    calendar::CASES,
    rare::CASES,
    cancels::CASES,
    definitions::CAPACITY_CASES,
    bare::CASES,
];

/// The admin commands that act on a process, its files, its network or its peers. Their records have cases.
const NODE_COMMANDS: &[&str] = &[
    "UploadDefinition",
    "SetBypass",
    "ShowBypass",
    "CapturePackets",
    "TakeSnapshot",
    "ShowSnapshot",
    // The snapshot agent answers this query from its own copy of the state.
    "ShowFeatureOrders",
    // This query reads one transfer, and waits for the disk.
    "ShowWithdrawal",
    "RestartNode",
    "ShowRestart",
    "ShowLeaderRestart",
    "TakeRestartTurn",
    "ReturnRestartTurn",
    "ReportUpgrade",
    "ShowCluster",
    "ShowLeaderView",
    "TransferLeadership",
    "AddNode",
    "ReplaceNode",
    "RemoveNode",
    "SetPolicy",
    "SwitchSite",
    "PromoteNode",
    "AcceptLoss",
    "SkipPoison",
];

pub fn all() -> impl Iterator<Item = &'static Case> {
    GROUPS.iter().copied().flatten()
}

// If this fails, add a case for the record kind that the error names.
const _: () = {
    let mut number = u16::MAX;
    while number != 0 {
        if let Some(name) = Kind(number).name() {
            assert!(is_covered(name), "{}", name);
        }
        number -= 1;
    }
};

// If this fails, add a case for the admin command that the error names.
const _: () = {
    let mut commands = Command::ALL;
    while let [command, rest @ ..] = commands {
        assert!(is_covered(command.variant) || contains(NODE_COMMANDS, command.variant), "{}", command.variant);
        commands = rest;
    }
};

const _: () = assert!(!is_covered("set_limit") && !is_covered("set_limitz"));

const fn is_covered(name: &str) -> bool {
    let mut groups = GROUPS;
    while let [group, later_groups @ ..] = groups {
        let mut cases = *group;
        while let [case, later_cases @ ..] = cases {
            if contains(case.covers, name) {
                return true;
            }
            cases = later_cases;
        }
        groups = later_groups;
    }
    false
}

const fn contains(mut names: &[&str], name: &str) -> bool {
    while let [first, rest @ ..] = names {
        if is_equal(first.as_bytes(), name.as_bytes()) {
            return true;
        }
        names = rest;
    }
    false
}

/// Slices have no `==` in constants.
const fn is_equal(left: &[u8], right: &[u8]) -> bool {
    match (left, right) {
        ([a, left @ ..], [b, right @ ..]) => *a == *b && is_equal(left, right),
        ([], []) => true,
        _ => false,
    }
}
