use super::*;
use serde_json::{Value, json};

#[derive(Serialize)]
struct Sample {
    p99_ns: f64,
    is_late: bool,
}

impl Report for Sample {
    fn setting(&self) -> Option<&Setting> {
        None
    }

    fn invalid_reasons(&self) -> Vec<String> {
        Vec::from_iter(self.is_late.then(|| "the generator was late".to_owned()))
    }

    fn targets(&self) -> Vec<Target> {
        vec![Target::at_most("p99, ns", self.p99_ns, 10.0)]
    }
}

impl Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("figures")
    }
}

fn emit(report: &Sample, json: bool, out: Option<PathBuf>) -> (Result<Verdict>, String) {
    let args = OutputArgs { json, out };
    let mut stdout = Vec::new();
    let mut output = Output { args: &args, stdout: &mut stdout };
    (output.report("sample", report), String::from_utf8(stdout).unwrap())
}

#[test]
fn text_json_and_exit_code_agree() {
    for (p99_ns, is_late, code, verdict, last_line) in [
        (10.0, false, 0, "ok", "verdict: ok"),
        (10.1, false, 3, "target_missed", "verdict: valid, but a target of the project was missed"),
        (11.0, true, 1, "invalid", "verdict: INVALID: the generator was late"),
    ] {
        let report = Sample { p99_ns, is_late };
        let (outcome, text) = emit(&report, false, None);
        assert!(text.starts_with("bench sample\n\nfigures\n"), "{text}");
        assert_eq!(text.lines().last(), Some(last_line));
        assert_eq!(exit_status(outcome).map_or_else(|fatal| fatal.code as u8, |()| 0), code);
        let document: Value = serde_json::from_str(&emit(&report, true, None).1).unwrap();
        assert_eq!(document["bench"], "sample");
        assert_eq!(document["verdict"], verdict);
        assert_eq!(document["p99_ns"], json!(p99_ns));
    }
    assert!(Target::at_least("rate", 3.0, 3.0).is_met && !Target::at_least("rate", 2.9, 3.0).is_met);
}

#[test]
fn out_redirects_the_report_and_a_failure_names_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let report = Sample { p99_ns: 1.0, is_late: false };
    let path = dir.path().join("report");
    assert_eq!(emit(&report, false, Some(path.clone())).1, "");
    assert_eq!(std::fs::read_to_string(path).unwrap(), emit(&report, false, None).1);
    let fatal = exit_status(emit(&report, false, Some(dir.path().join("absent/report"))).0).unwrap_err();
    assert_eq!(fatal.code, ExitCode::CheckFailed);
    assert!(fatal.message.contains("absent/report"), "{fatal}");
}
