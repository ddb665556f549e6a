//! Behaviour tests. A byte array models each disk, and Debian's restic is the second reader of the format.

mod damage;
mod failures;
mod fixture;
mod hostile;
mod images;
mod progress;
mod pruning;
mod restic;
mod retention;
mod round_trip;
mod s3;
mod seaweedfs;
mod site;
