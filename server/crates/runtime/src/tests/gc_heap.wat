;; `discard`, `keep` and `catch` allocate a number of objects, and return their total size.
(component
  (core module $m
    (type $object (array i8))
    (type $list (struct (field $first (ref $object)) (field $rest (ref null $list))))
    (tag $failure (param (ref $object)))
    (memory 1)

    (func $allocate (result (ref $object)) (array.new_default $object (i32.const 65536)))
    (func $fail (throw $failure (call $allocate)))

    (func (export "discard") (param $count i64) (result i64) (local $bytes i64)
      (loop $next
        (call $allocate)
        (local.set $bytes (i64.add (i64.extend_i32_u (array.len)) (local.get $bytes)))
        (local.set $count (i64.sub (local.get $count) (i64.const 1)))
        (br_if $next (i64.ne (local.get $count) (i64.const 0))))
      (local.get $bytes))

    (func (export "keep") (param $count i64) (result i64) (local $bytes i64) (local $kept (ref null $list))
      (loop $next
        (local.set $kept (struct.new $list (call $allocate) (local.get $kept)))
        (struct.get $list $first (local.get $kept))
        (local.set $bytes (i64.add (i64.extend_i32_u (array.len)) (local.get $bytes)))
        (local.set $count (i64.sub (local.get $count) (i64.const 1)))
        (br_if $next (i64.ne (local.get $count) (i64.const 0))))
      (local.get $bytes))

    (func (export "catch") (param $count i64) (result i64) (local $bytes i64)
      (loop $next
        (block $caught (result (ref $object))
          (try_table (catch $failure $caught) (call $fail))
          (unreachable))
        (local.set $bytes (i64.add (i64.extend_i32_u (array.len)) (local.get $bytes)))
        (local.set $count (i64.sub (local.get $count) (i64.const 1)))
        (br_if $next (i64.ne (local.get $count) (i64.const 0))))
      (local.get $bytes))

    (func (export "throw") (param i64) (result i64) (call $fail) (unreachable))

    (func (export "add-atomically") (param $count i64) (result i64)
      (drop (i64.atomic.rmw.add (i32.const 0) (local.get $count)))
      (i64.atomic.load (i32.const 0))))
  (core instance $core (instantiate $m))

  (type $function (func (param "count" u64) (result u64)))
  (func $discard (type $function) (canon lift (core func $core "discard")))
  (func $keep (type $function) (canon lift (core func $core "keep")))
  (func $catch (type $function) (canon lift (core func $core "catch")))
  (func $throw (type $function) (canon lift (core func $core "throw")))
  (func $add-atomically (type $function) (canon lift (core func $core "add-atomically")))
  (instance $heap
    (export "discard" (func $discard))
    (export "keep" (func $keep))
    (export "catch" (func $catch))
    (export "throw" (func $throw))
    (export "add-atomically" (func $add-atomically)))
  (export "test:heap/heap@0.1.0" (instance $heap)))
