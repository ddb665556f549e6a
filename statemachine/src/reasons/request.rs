//! Reasons about field values, searches and permissions.

reasons! {
    CONTROL_CHARACTERS = "must not contain control characters";
    directory_too_large(max_kib: Word) =
        "the definition exceeds {max_kib} KiB; include only the CA that issued its certificate";
    expected_choice(choices: Text) = "one of {choices}";
    EXPECTED_INTEGER = "a whole number";
    EXPECTED_SIZE = "a size such as 512MiB or 4GiB";
    isolation_role_required(role: Word, scope: Cause) =
        "the cluster is isolated, so it needs the role {role} on {scope}";
    ldap_attribute_unused(url: Word, attribute: Word, base: Text) =
        "{url} shows no entry with {attribute} below {base}; correct --user-attribute";
    ldap_base_hidden(base: Text) =
        "it does not show {base}; if that is spelled correctly, specify an account that may read it with --bind-dn";
    ldap_bind_failed(dn: Text, why: Cause) = "--bind-dn {dn}: {why}";
    LDAP_BIND_NEEDS_PASSWORD = "--bind-dn needs its password";
    LDAP_BIND_REJECTED = "it rejects --bind-dn or its password; set the directory with the correct credentials";
    ldap_no_group_matches(base: Text, filter: Text) = "no group below {base} matches {filter}; correct --group-filter";
    ldap_no_user_matches(base: Text, filter: Text) = "no user below {base} matches {filter}; correct --user-filter";
    LETTERS = "letters a-z";
    LOWERCASE_LETTERS = "lowercase letters a-z";
    name_invalid(max: Word, letters: Cause) =
        "must be 1 to {max} {letters}, digits, - and ., and start and end with a letter or digit";
    nic_listed_twice(nic: Word) = "the id or the MAC address of {nic} is listed twice";
    out_of_range(value: Word, max: Word) = "{value} is out of range; use 1 to {max}";
    pair(first: Reason, rest: Cause) = "{first}, {rest}";
    path_not_absolute(path: Text) = "{path} must be an absolute path without . or .. components";
    role_required(role: Word, scope: Cause) = "it needs the role {role} on {scope}";
    SCOPE_CLUSTER = "the cluster";
    SCOPE_DATA_CENTER = "the data center";
    SCOPE_DOMAIN = "the storage domain";
    SCOPE_NETWORK = "the network";
    SCOPE_POOL = "the pool";
    SCOPE_SITE = "the site";
    SCOPE_TEMPLATE = "the template";
    SCOPE_VM = "the VM";
    SEARCH_EXCLAMATION_MARK = "`!` is no operator; write `not` or `!=`";
    search_field_not_numeric(field: Word) = "the field {field} is not a number; compare it with `=` or `!=`";
    search_invalid_value(value: Text, field: Word, expected: Cause) =
        "{value} is not a value of {field}; use {expected}";
    SEARCH_MISSING_CONDITION = "a condition is missing; write one such as `name=web*`";
    search_missing_value(field: Word) = "the field {field} has no value; write `{field}=VALUE`";
    search_too_long(max: Word) = "it is longer than {max} bytes";
    search_too_many_tokens(max: Word) = "it has more than {max} words and operators";
    SEARCH_UNCLOSED_PARENTHESIS = "a `(` is not closed";
    SEARCH_UNCLOSED_QUOTE = "a quotation mark is not closed";
    search_unknown_field(field: Text, fields: Text) = "there is no field {field}; use one of {fields}";
    SEARCH_UNOPENED_PARENTHESIS = "a `)` has no `(` before it";
    search_unsupported_word(word: Text) =
        "{word} is not supported; combine conditions with `and`, `or` and `not`, or quote it";
    text_too_long(length: Word, max: Word) = "it is {length} bytes long; at most {max} are allowed";
    too_many_tags(max: Word) = "a VM can have at most {max}";
    user_disabled(user: Text) = "the user is disabled; enable it with `quorate user set {user} --enable`";
    user_without_role(user: Text) =
        "the user has no role; an administrator can grant one with `quorate role grant viewer --user {user}`";
    vm_name_character(character: Text) = "contains {character}; only letters, digits, -, _, + and . are allowed";
    vm_name_invalid(max: Word) = "must be 1 to {max} letters, digits, -, _, + and ., with at least one letter or digit";
    with_subject(subject: Text, why: Reason) = "{subject}: {why}";
}
