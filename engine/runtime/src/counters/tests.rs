//! Tests of the metrics file.
