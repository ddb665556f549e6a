//! Behaviour tests. A byte array models each disk, and Debian's restic is the second reader of the format.

mod copying;
mod damage;
mod failures;
mod fixture;
mod hostile;
mod images;
mod keys;
mod ledger;
mod object_lock;
mod progress;
mod pruning;
mod restic;
mod retention;
mod round_trip;
mod s3;
mod salvage;
mod seaweedfs;
mod site;
