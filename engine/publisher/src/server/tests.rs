//! Tests of the feed server on the memory network, with a real store.
