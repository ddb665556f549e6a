//! A host that is deleted while it is down.

use crate::site::{TestDir, until};

#[test]
fn a_host_that_was_deleted_while_down_reports_it_and_joins_again() {
    let dir = TestDir::new();
    let (n1, mut n2) = (dir.site("n1"), dir.host("n2"));
    n2.join(&n1);
    n1.ok("host maintenance n2 --wait");
    n2.kill();
    n1.ok("host delete n2");
    n2.respawn();
    until("n2 reports its removal", || n2.try_to("status").unwrap_or_else(|error| error).contains("`quorate leave`"));
    n2.ok("leave");
    n2.join(&n1);
    assert_eq!(n1.names("host"), ["n1", "n2"]);
}
