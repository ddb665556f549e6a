//! Tests of the seed disk's content, by area.

mod bounds;
mod extras;
mod golden;
mod guests;
mod injection;
mod rules;
mod sysprep;
mod unattend;
mod world;
