//! The macros that turn one line per key into a table of keys.

/// The `set` and `show` of a key. With `via`, the value has a type of its own, which maps it to several fields. With
/// `in extra`, the value is stored in `Extra`. With `in` and the name of a module, that module's `set` stores it.
macro_rules! access {
    (set $($field:ident).+; extra) => {
        |_, entry, notes| {
            let mut value = notes.extra.$($field).+.to_owned();
            notes.set(&mut value, entry);
            notes.extra.$($field).+ = value;
        }
    };
    (show $($field:ident).+; extra) => { |_, extra| Rendered::Value(extra.$($field).+.literal()) };
    (set $($field:ident).+; $module:ident) => { super::$module::set };
    (show $($field:ident).+; $module:ident) => { access!(show $($field).+) };
    (set $($field:ident).+) => { |target, entry, notes| notes.set(&mut target.$($field).+, entry) };
    (show $($field:ident).+) => { |target, _| Rendered::Value(target.$($field).+.literal()) };
    (set $($field:ident).+, $via:ident) => {
        |target, entry, notes| {
            let mut value = $via::of(target);
            notes.set(&mut value, entry);
            value.store(target);
        }
    };
    (show $($field:ident).+, $via:ident) => { |target, _| Rendered::Value($via::of(target).literal()) };
}

/// Defines a table of keys. The rows of `{admin.keys}` are divided between `Config` and `Extra`, and those of a
/// table in parentheses are stored in `Extra`.
macro_rules! keys {
    ($(#[$meta:meta])* $visibility:vis $table:ident: $target:ty {
        $($first:ident $(. $field:ident)* $(via $via:ident)? $(in $place:ident)? : $doc:literal;)*
        $(($section:ident . $extra_rows:ident): $extra_doc:literal;)*
        $({admin . keys}: $keys_doc:literal;)?
        $([[$rows:ident $(. $rows_field:ident)* as $name:literal]]: $rows_doc:literal;)*
    }) => {
        $(#[$meta])*
        $visibility const $table: &[Key<$target>] = &[
            $(Key {
                path: concat!(stringify!($first) $(, ".", stringify!($field))*),
                doc: $doc,
                repeats: false,
                set: access!(set $first $(.$field)* $(, $via)? $(; $place)?),
                show: access!(show $first $(.$field)* $(, $via)? $(; $place)?),
            },)*
            $(Key {
                path: concat!(stringify!($section), ".", stringify!($extra_rows)),
                doc: $extra_doc,
                repeats: true,
                set: |_, entry, diagnostics| {
                    let mut rows = Vec::new();
                    diagnostics.set_rows(&mut rows, entry);
                    diagnostics.extra.$section.$extra_rows = rows;
                },
                show: |_, extra| show_rows(&extra.$section.$extra_rows, extra),
            },)*
            $(Key {
                path: "admin.keys",
                doc: $keys_doc,
                repeats: true,
                set: |config, entry, diagnostics| {
                    let mut rows = Vec::new();
                    diagnostics.set_rows(&mut rows, entry);
                    diagnostics.extra.workers.set_key_rows(config, rows);
                },
                show: |config, extra| show_rows(&extra.workers.key_rows(config), extra),
            },)?
            $(Key {
                path: $name,
                doc: $rows_doc,
                repeats: true,
                set: |target, entry, notes| notes.set_rows(&mut target.$rows $(.$rows_field)*, entry),
                show: |target, extra| show_rows(&target.$rows $(.$rows_field)*, extra),
            },)*
        ];
    };
}
