//! The feeds and the drop copy.

mod drop_copy;
mod feed_replay;
mod json_feed;
mod multicast;
