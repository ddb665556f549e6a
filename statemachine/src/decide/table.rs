//! The format of the command tables. [`super::commands`] has the table of `Command`, which names those of the nested
//! command enums.

/// Declares everything that differs between the commands of one enum. Each column becomes an exhaustive `match`, so a
/// command without a row does not compile.
///
/// ```text
/// command_table! {
///     fn dispatch(context: &Context<'_>, &Command) -> Result<Decided, Rejection>;
///
///     VmReset { vm }: level 1, role Operator, permission VmPower, scope vm(*vm) => vm::reset(context, *vm);
///     ..Storage => storage::dispatch;
/// }
/// ```
///
/// The first line declares the function that runs the rules. A row is a pattern, its columns in the order below, and
/// the rule. The columns can use the bindings of the pattern. If they depend on a field, the command has a row for each
/// case, and the first match applies. The last rows, with `..`, pass nested enums to their own tables.
///
/// | column | meaning | if omitted |
/// |---|---|---|
/// | `level N` | the feature level that a leader needs to decode the command | |
/// | `max(..)` | the level of content that may be newer than the command | `N` |
/// | `role` | a `RequiredRole` | |
/// | `permission` | the `Permission` of custom roles; `if f(x)` also requires `f(state, x)` | built-in roles only |
/// | `scope` | a method of `ScopeRules`: the object on which a user needs the role | the site |
/// | `storage_roles` | a method of `StorageRoles`: roles on domains and templates that also suffice | none do |
/// | `isolation` | a method of `Isolation`: checks the shared objects that the command uses | no check |
macro_rules! command_table {
    (
        $vis:vis fn $dispatch:ident($input:ident: $input_type:ty, &$commands:ident) -> $output:ty;
        $(
            $variant:ident $({ $($fields:tt)* })? $(($field:pat))?:
            level $level:literal $(max($content_level:expr))?,
            role $role:ident $(($role_subject:expr))?
            $(, permission $permission:ident $(if $condition:ident($condition_subject:expr))?)?
            $(, scope $scope:ident $scope_arguments:tt)?
            $(, storage_roles $storage:ident $storage_arguments:tt)?
            $(, isolation $isolation:ident $isolation_arguments:tt)?
            => $rule:expr;
        )*
        $(..$nested:ident => $nested_dispatch:path;)*
    ) => {
        #[allow(unused_variables, reason = "all columns share the pattern of a row")]
        $vis fn $dispatch($input: $input_type, command: &$commands) -> $output {
            match command {
                $($commands::$variant $({ $($fields)* })? $(($field))? => $rule,)*
                $($commands::$nested(command) => $nested_dispatch($input, command),)*
            }
        }

        #[allow(unused_variables, reason = "all columns share the pattern of a row")]
        impl $commands {
            pub(in $crate::decide) fn required_level(&self) -> u32 {
                match self {
                    $(Self::$variant $({ $($fields)* })? $(($field))? => {
                        command_table!(@first $(u32::max($level, $content_level),)? $level)
                    })*
                    $(Self::$nested(command) => command.required_level(),)*
                }
            }

            pub(in $crate::decide) fn required_role(&self) -> $crate::decide::permission::RequiredRole {
                match self {
                    $(Self::$variant $({ $($fields)* })? $(($field))? => {
                        $crate::decide::permission::RequiredRole::$role $(($role_subject))?
                    })*
                    $(Self::$nested(command) => command.required_role(),)*
                }
            }

            pub(in $crate::decide) fn permission(&self, state: &$crate::State) -> Option<$crate::state::Permission> {
                match self {
                    $(Self::$variant $({ $($fields)* })? $(($field))? => command_table!(@first $(
                        command_table!(@first $($condition(state, $condition_subject),)? true)
                            .then_some($crate::state::Permission::$permission),
                    )? None),)*
                    $(Self::$nested(command) => command.permission(state),)*
                }
            }

            pub(in $crate::decide) fn scope(
                &self,
                rules: &$crate::decide::permission::ScopeRules<'_>,
            ) -> Option<$crate::state::Scope> {
                match self {
                    $(Self::$variant $({ $($fields)* })? $(($field))? => {
                        command_table!(@first $(rules.$scope $scope_arguments,)? None)
                    })*
                    $(Self::$nested(command) => command.scope(rules),)*
                }
            }

            pub(in $crate::decide) fn storage_roles(
                &self,
                rules: &$crate::decide::permission::StorageRoles<'_>,
            ) -> Option<$crate::decide::permission::ScopedRoles> {
                match self {
                    $(Self::$variant $({ $($fields)* })? $(($field))? => {
                        command_table!(@first $(rules.$storage $storage_arguments,)? None)
                    })*
                    $(Self::$nested(command) => command.storage_roles(rules),)*
                }
            }

            pub(in $crate::decide) fn check_isolation(
                &self,
                rules: &$crate::decide::permission::Isolation<'_>,
            ) -> Result<(), String> {
                match self {
                    $(Self::$variant $({ $($fields)* })? $(($field))? => {
                        command_table!(@first $(rules.$isolation $isolation_arguments,)? Ok(()))
                    })*
                    $(Self::$nested(command) => command.check_isolation(rules),)*
                }
            }
        }
    };
    // The value of an optional column, or else its default.
    (@first $value:expr $(, $default:expr)?) => {
        $value
    };
}

pub(super) use command_table;
