//! Tests of the seed disk's content, by area.

mod bounds;
mod golden;
mod guests;
mod injection;
mod rules;
mod unattend;
mod world;
