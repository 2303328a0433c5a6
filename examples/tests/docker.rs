//! Runs the manual's test on Docker nodes.

#![cfg(unix)]

#[path = "../recipes/docker_test.rs"]
mod docker_test;
