//! The fast form of the whole-site test (ADR 65).

fn main() {}
