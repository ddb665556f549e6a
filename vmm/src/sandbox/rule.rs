//! A seccomp rule: one allowed system call, with optional conditions on its arguments.

use std::fmt;

use libc::c_long;

/// A test on one argument. The kernel treats all tested arguments as 32-bit values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ArgumentTest {
    Equals(u32),
    /// None of these bits may be set.
    BitsClear(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Condition {
    pub(super) argument: u8,
    test: ArgumentTest,
}

impl Condition {
    /// The condition as a mask and the value that the masked argument must have.
    pub(super) fn mask_and_value(self) -> (u32, u32) {
        match self.test {
            ArgumentTest::Equals(value) => (u32::MAX, value),
            ArgumentTest::BitsClear(bits) => (bits, 0),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    call: c_long,
    name: &'static str,
    conditions: [Option<Condition>; 2],
    untested: Option<&'static str>,
    pub(super) needs_passthrough: bool,
}

impl Rule {
    /// Allows the call with any arguments.
    pub(super) const fn any(call: c_long, name: &'static str) -> Self {
        Self { call, name, conditions: [None; 2], untested: None, needs_passthrough: false }
    }

    pub(super) const fn arg_equals(self, argument: u8, value: u32) -> Self {
        self.and(Condition { argument, test: ArgumentTest::Equals(value) })
    }

    pub(super) const fn arg_bits_clear(self, argument: u8, bits: u32) -> Self {
        self.and(Condition { argument, test: ArgumentTest::BitsClear(bits) })
    }

    const fn and(mut self, condition: Condition) -> Self {
        match self.conditions {
            [None, _] => self.conditions[0] = Some(condition),
            [_, None] => self.conditions[1] = Some(condition),
            // Panics at compile time, because the tables are constants.
            _ => panic!("a rule has two conditions at most"),
        }
        self
    }

    /// Marks a rule that is needed but not exercised by the tests, with the reason.
    pub(super) const fn untested(mut self, reason: &'static str) -> Self {
        self.untested = Some(reason);
        self
    }

    /// Marks a rule that only the filters of a guest with PCI devices of the host contain.
    pub(super) const fn for_passthrough(mut self) -> Self {
        self.needs_passthrough = true;
        self.untested("guests with PCI devices of the host")
    }

    pub fn call(&self) -> c_long {
        self.call
    }

    pub(super) fn conditions(&self) -> impl Iterator<Item = Condition> {
        self.conditions.into_iter().flatten()
    }

    /// The reason why no test exercises this rule.
    pub fn untested_reason(&self) -> Option<&'static str> {
        self.untested
    }

    /// Whether this rule allows the call.
    pub fn allows(&self, call: c_long, arguments: &[u64; 6]) -> bool {
        let is_satisfied = |condition: Condition| {
            let (mask, value) = condition.mask_and_value();
            // Like the kernel, compare only the low 32 bits.
            arguments[usize::from(condition.argument)] as u32 & mask == value
        };
        self.call == call && self.conditions().all(is_satisfied)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)?;
        for condition in self.conditions() {
            match condition.test {
                ArgumentTest::Equals(value) => write!(f, " [{}] = {value:#x}", condition.argument)?,
                ArgumentTest::BitsClear(bits) => write!(f, " [{}] without {bits:#x}", condition.argument)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_allows_its_call_with_its_arguments_and_no_other() {
        let rule = Rule::any(9, "mmap").arg_bits_clear(2, 4).arg_equals(4, u32::MAX);
        let arguments = |protection, descriptor| [0, 4096, protection, 0, descriptor, 0];
        assert!(rule.allows(9, &arguments(3, u64::MAX)));
        assert!(rule.allows(9, &arguments(3, u64::from(u32::MAX))), "the kernel takes an int");
        assert!(!rule.allows(9, &arguments(7, u64::MAX)));
        assert!(!rule.allows(9, &arguments(3, 5)));
        assert!(!rule.allows(10, &arguments(3, u64::MAX)));
    }
}
