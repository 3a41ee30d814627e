//! Integration tests of the Dockerfile parser and evaluator.

mod build;
mod hostile;
mod images;
mod steps;
mod warnings;
