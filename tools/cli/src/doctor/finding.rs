//! The result of one check, and its text and JSON forms.

use serde::Serialize;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Pass,
    Warn,
    Fail,
    /// The host does not provide this information.
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Finding {
    pub name: String,
    pub status: Status,
    /// What was found and, for a warning or failure, why it matters.
    pub message: String,
    /// The command or setting that corrects it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
}

impl Finding {
    pub fn pass(name: impl Into<String>, message: impl Into<String>) -> Self {
        Self::new(name, Status::Pass, message, None)
    }

    pub fn unknown(name: impl Into<String>, message: impl Into<String>) -> Self {
        Self::new(name, Status::Unknown, message, None)
    }

    pub fn warn(name: impl Into<String>, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(name, Status::Warn, message, Some(remedy.into()))
    }

    pub fn fail(name: impl Into<String>, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(name, Status::Fail, message, Some(remedy.into()))
    }

    fn new(name: impl Into<String>, status: Status, message: impl Into<String>, remedy: Option<String>) -> Self {
        Self { name: name.into(), status, message: message.into(), remedy }
    }
}

#[derive(Serialize)]
struct Report<'a> {
    passes: usize,
    warnings: usize,
    failures: usize,
    unknown: usize,
    findings: &'a [Finding],
}

fn count(findings: &[Finding], status: Status) -> usize {
    findings.iter().filter(|f| f.status == status).count()
}

pub fn json(findings: &[Finding]) -> String {
    let report = Report {
        passes: count(findings, Status::Pass),
        warnings: count(findings, Status::Warn),
        failures: count(findings, Status::Fail),
        unknown: count(findings, Status::Unknown),
        findings,
    };
    serde_json::to_string(&report).unwrap_or_else(|e| unreachable!("text always serializes: {e}"))
}

/// The findings with their remedies, one line each, and the counts.
pub fn text(findings: &[Finding]) -> String {
    let mut text = String::new();
    let width = findings.iter().map(|f| f.name.len()).max().unwrap_or(0);
    for finding in findings {
        let mark = match finding.status {
            Status::Pass => "pass   ",
            Status::Warn => "WARN   ",
            Status::Fail => "FAIL   ",
            Status::Unknown => "unknown",
        };
        text += &format!("{mark}  {:width$}  {}\n", finding.name, finding.message);
        if let Some(remedy) = &finding.remedy {
            text += &format!("{:9}{:width$}  fix: {remedy}\n", "", "");
        }
    }
    text += &format!(
        "\n{} pass, {} warn, {} fail, {} unknown\n",
        count(findings, Status::Pass),
        count(findings, Status::Warn),
        count(findings, Status::Fail),
        count(findings, Status::Unknown),
    );
    text
}
