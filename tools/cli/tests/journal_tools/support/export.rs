//! Runs `journal export`, and reads its CSV and Parquet files.

use crate::support::fixture::ClosedJournal;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::Field;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;

pub fn export(fixture: &ClosedJournal, directory: &Path, more: &[&str]) -> Value {
    let mut arguments = vec!["export", "{dir}", "--json", "--out", directory.to_str().unwrap()];
    arguments.extend(more);
    let (code, report) = fixture.json(&arguments);
    assert_eq!(code, 0, "{report}");
    report
}

/// Returns the heading and the rows of a CSV file. The fixture's text contains commas and quotes.
pub fn csv(path: &Path) -> Vec<Vec<String>> {
    let text = fs::read_to_string(path).unwrap();
    text.lines().map(csv_line).collect()
}

fn csv_line(line: &str) -> Vec<String> {
    let mut cells = Vec::new();
    let mut cell = String::new();
    let mut quoted = false;
    let mut letters = line.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '"' if quoted && letters.peek() == Some(&'"') => cell.extend(letters.next()),
            '"' => quoted = !quoted,
            ',' if !quoted => cells.push(std::mem::take(&mut cell)),
            _ => cell.push(letter),
        }
    }
    cells.push(cell);
    cells
}

fn trim_zeros(decimal: &str) -> &str {
    if decimal.contains('.') { decimal.trim_end_matches('0').trim_end_matches('.') } else { decimal }
}

/// Formats a Parquet value as the CSV file does, but a decimal without trailing zeros. It uses none of the venue's
/// code.
pub fn printed(field: &Field) -> String {
    match field {
        Field::Null => String::new(),
        Field::ULong(number) => number.to_string(),
        Field::Str(text) => text.clone(),
        Field::Decimal(decimal) => {
            let value = i128::from_be_bytes(decimal.data().try_into().unwrap());
            let sign = if value < 0 { "-" } else { "" };
            let places = decimal.scale() as usize;
            let one = 10i128.pow(places as u32);
            let whole = value.abs() / one;
            let fraction = value.abs() % one;
            trim_zeros(&format!("{sign}{whole}.{fraction:0places$}")).to_owned()
        }
        other => panic!("{other:?}"),
    }
}

/// The CSV file and the Parquet file have the same rows.
pub fn compare(path: &Path) {
    let rows = csv(&path.with_extension("csv"));
    let file = File::open(path.with_extension("parquet")).unwrap();
    let reader = SerializedFileReader::new(file).unwrap();
    let mut compared = 0;
    for (row, expected) in reader.get_row_iter(None).unwrap().zip(&rows[1..]) {
        let row = row.unwrap();
        for ((name, field), (heading, cell)) in row.get_column_iter().zip(rows[0].iter().zip(expected)) {
            assert_eq!(name, heading);
            if name == "time" || (name.ends_with("_at") && !cell.is_empty()) {
                // For other types, only the presence of a value is compared. The sequence in the same row is compared
                // exactly.
                assert_ne!(field, &Field::Null);
            } else {
                let is_decimal = matches!(field, Field::Decimal(_));
                let cell = if is_decimal { trim_zeros(cell) } else { cell };
                assert_eq!(printed(field), cell, "{name}");
            }
        }
        compared += 1;
    }
    assert_eq!(compared, rows.len() - 1);
    assert_eq!(reader.metadata().file_metadata().num_rows(), compared as i64);
}

/// Returns the rows of a table, each as a map from column name to value.
pub fn rows(directory: &Path, table: &str) -> Vec<BTreeMap<String, String>> {
    let lines = csv(&directory.join(format!("{table}.csv")));
    let row = |line: &Vec<String>| lines[0].iter().cloned().zip(line.iter().cloned()).collect();
    lines[1..].iter().map(row).collect()
}
