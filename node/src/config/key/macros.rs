//! The macros that turn one line per key into a table of keys.

/// The `set` and `show` of a key. The value is stored in the field that has the key's path, or in the field after `in`.
macro_rules! access {
    (set $set:ident $($field:ident).+) => { |target, entry, notes| notes.$set(&mut target.$($field).+, entry) };
    (set $set:ident $($path:ident).+; in $($field:ident).+) => { access!(set $set $($field).+) };
    (show $show:ident $($field:ident).+) => { |target| $show(&target.$($field).+) };
    (show $show:ident $($path:ident).+; in $($field:ident).+) => { access!(show $show $($field).+) };
}

/// Defines a table of keys. Repeated tables are written in double brackets, and come last.
macro_rules! keys {
    ($(#[$meta:meta])* $visibility:vis $table:ident: $target:ty {
        $($first:ident $(. $rest:ident)* $(in $($field:ident).+)? : $doc:literal;)*
        $([[$($rows:tt)+]]: $rows_doc:literal;)*
    }) => {
        $(#[$meta])*
        $visibility const $table: &[Key<$target>] = &[
            $(keys!(@key false, set, show_value, $doc, $first $(.$rest)* $(in $($field).+)?),)*
            $(keys!(@key true, set_rows, show_rows, $rows_doc, $($rows)+),)*
        ];
    };
    (@key $repeats:literal, $set:ident, $show:ident, $doc:literal,
        $first:ident $(. $rest:ident)* $(in $($field:ident).+)?
    ) => {
        Key {
            path: concat!(stringify!($first) $(, ".", stringify!($rest))*),
            doc: $doc,
            repeats: $repeats,
            set: access!(set $set $first $(.$rest)* $(; in $($field).+)?),
            show: access!(show $show $first $(.$rest)* $(; in $($field).+)?),
        }
    };
}
