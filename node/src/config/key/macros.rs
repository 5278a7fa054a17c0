//! The macros that turn one line per key into a table of keys.

/// The `set` and `show` of a key. With `via`, the value has a type of its own, which maps it to several fields.
macro_rules! access {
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

/// Defines a table of keys. `(workers.KEY)` and `{admin.keys}` are stored wholly or partly in `Workers`.
macro_rules! keys {
    ($(#[$meta:meta])* $visibility:vis $table:ident: $target:ty {
        $($first:ident $(. $field:ident)* $(via $via:ident)? : $doc:literal;)*
        $((workers . $worker_field:ident): $worker_doc:literal;)*
        $({admin . keys}: $keys_doc:literal;)?
        $([[$rows:ident $(. $rows_field:ident)* as $name:literal]]: $rows_doc:literal;)*
    }) => {
        $(#[$meta])*
        $visibility const $table: &[Key<$target>] = &[
            $(Key {
                path: concat!(stringify!($first) $(, ".", stringify!($field))*),
                doc: $doc,
                repeats: false,
                set: access!(set $first $(.$field)* $(, $via)?),
                show: access!(show $first $(.$field)* $(, $via)?),
            },)*
            $(Key {
                path: concat!("workers.", stringify!($worker_field)),
                doc: $worker_doc,
                repeats: false,
                set: |_, entry, diagnostics| {
                    let mut value = diagnostics.workers.$worker_field.clone();
                    diagnostics.set(&mut value, entry);
                    diagnostics.workers.$worker_field = value;
                },
                show: |_, workers| Rendered::Value(workers.$worker_field.literal()),
            },)*
            $(Key {
                path: "admin.keys",
                doc: $keys_doc,
                repeats: true,
                set: |config, entry, diagnostics| {
                    let mut rows = Vec::new();
                    diagnostics.set_rows(&mut rows, entry);
                    diagnostics.workers.set_key_rows(config, rows);
                },
                show: |config, workers| show_rows(&workers.key_rows(config), workers),
            },)?
            $(Key {
                path: $name,
                doc: $rows_doc,
                repeats: true,
                set: |target, entry, notes| notes.set_rows(&mut target.$rows $(.$rows_field)*, entry),
                show: |target, workers| show_rows(&target.$rows $(.$rows_field)*, workers),
            },)*
        ];
    };
}
