//! `Layout`: the position of each parameter or result in memory, in slots and on the wire.
//!
//! A layout is compiled from the component's types when a thread first uses them, and is cached per thread. wasmtime
//! creates the codec's types itself and passes them only the component's types, so these are the key. Records and
//! tuples are flattened into their parent's fields, because the wire and the slots do not distinguish them.

use std::cell::RefCell;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Weak};

use rustc_hash::FxHashMap;
use wasmtime::component::__internal::InterfaceType;
use wasmtime::component::__internal::wasmtime_environ::component::{
    CanonicalAbiInfo, ComponentTypes, VariantInfo,
};
use wasmtime::{Result, bail};

/// The maximum number of flat values. Longer parameter lists go through memory.
const SLOTS_MAX: usize = 16;
/// The maximum number of layouts that a thread caches: enough for a thousand handlers with eight functions each. At the
/// limit, layouts of dropped components are removed first, then all.
const CACHED_LAYOUTS_MAX: usize = 16_384;

/// The layout of one list of parameters or results.
#[derive(Debug)]
pub(super) struct Layout {
    pub(super) fields: Fields,
    /// The size in memory, in bytes.
    pub(super) size: usize,
    pub(super) align: u32,
    /// The number of slots, or `None` if the list has more than [`SLOTS_MAX`] flat values.
    pub(super) slots: Option<usize>,
}

/// Consecutive values.
pub(super) type Fields = Box<[Field]>;

/// A value that is neither a record nor a tuple.
#[derive(Debug)]
pub(super) struct Field {
    /// The offset from the start of the list, in bytes.
    pub(super) offset: usize,
    pub(super) shape: ValueKind,
}

/// The type of a value, with the layout of its parts.
#[derive(Debug)]
pub(super) enum ValueKind {
    Bool,
    U8,
    S8,
    U16,
    S16,
    U32,
    S32,
    U64,
    S64,
    F32,
    F64,
    Char,
    /// The number of flags.
    Flags(usize),
    String,
    /// `list<u8>`.
    Bytes,
    List(Box<ElementLayout>),
    Case(Box<VariantLayout>),
}

/// The elements of a list.
#[derive(Debug)]
pub(super) struct ElementLayout {
    pub(super) fields: Fields,
    pub(super) size: usize,
    pub(super) align: u32,
    /// The minimum size of one element on the wire, at least 1 byte, so that the input limits the count. WIT has no
    /// types without bytes (a record without fields). Empty flags count as one byte.
    pub(super) bytes_min: usize,
}

/// A variant, an enum, an option or a result.
#[derive(Debug)]
pub(super) struct VariantLayout {
    pub(super) count: usize,
    /// The size of the discriminant in memory, in bytes.
    pub(super) size: usize,
    pub(super) payload_offset: usize,
    /// The number of slots after the discriminant's slot.
    pub(super) slots: usize,
    /// The payloads by case. Empty for an enum.
    pub(super) payloads: Box<[Option<PayloadLayout>]>,
}

/// The payload of a case.
#[derive(Debug)]
pub(super) struct PayloadLayout {
    pub(super) fields: Fields,
    pub(super) slots: usize,
}

impl ValueKind {
    /// Returns true if the value has a fixed size and writing it allocates no memory.
    pub(super) fn is_scalar(&self) -> bool {
        !matches!(self, Self::String | Self::Bytes | Self::List(_) | Self::Case(_))
    }
}

impl VariantLayout {
    pub(super) fn payload(&self, case: usize) -> Option<&PayloadLayout> {
        self.payloads.get(case)?.as_ref()
    }
}

thread_local! {
    static LAYOUTS: RefCell<Layouts> = RefCell::default();
}

type Layouts = FxHashMap<Key, CachedLayout>;

/// The address of the types, and the index of a tuple in them.
type Key = (*const ComponentTypes, u32);

struct CachedLayout {
    /// Keeps the allocation alive, so that no other types can get the same address.
    types: Weak<ComponentTypes>,
    plan: Arc<Layout>,
}

/// Returns the layout of a list, and compiles it on first use. Never inlined, for the reason given in `timing.rs`.
#[inline(never)]
pub(super) fn cached(types: &Arc<ComponentTypes>, list: InterfaceType) -> Result<Arc<Layout>> {
    LAYOUTS.with_borrow_mut(|layouts| find_or_compile(layouts, types, list).cloned())
}

/// Passes the layout of a list to `lift`, which must not run the guest: the guest could continue on another thread.
/// Never inlined, as [`cached`].
#[inline(never)]
pub(super) fn with_cached<T>(
    types: &Arc<ComponentTypes>,
    list: InterfaceType,
    lift: impl FnOnce(&Layout) -> Result<T>,
) -> Result<T> {
    LAYOUTS.with_borrow_mut(|layouts| lift(find_or_compile(layouts, types, list)?))
}

fn find_or_compile<'l>(
    layouts: &'l mut Layouts,
    types: &Arc<ComponentTypes>,
    list: InterfaceType,
) -> Result<&'l Arc<Layout>> {
    let InterfaceType::Tuple(index) = list else {
        bail!("parameters and results are tuples, not {list:?}")
    };
    let key = (Arc::as_ptr(types), index.as_u32());
    if layouts.len() >= CACHED_LAYOUTS_MAX && !layouts.contains_key(&key) {
        layouts.retain(|_, entry| entry.types.strong_count() > 0);
        if layouts.len() >= CACHED_LAYOUTS_MAX {
            layouts.clear();
        }
    }
    let entry = match layouts.entry(key) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => entry.insert(CachedLayout {
            types: Arc::downgrade(types),
            plan: Arc::new(Layout::compile(types, list)?),
        }),
    };
    Ok(&entry.plan)
}

impl Layout {
    fn compile(types: &ComponentTypes, list: InterfaceType) -> Result<Self> {
        let abi = types.canonical_abi(&list);
        Ok(Self {
            fields: fields(types, list)?,
            size: abi.size32 as usize,
            align: abi.align32,
            slots: abi.flat_count(SLOTS_MAX),
        })
    }
}

fn fields(types: &ComponentTypes, ty: InterfaceType) -> Result<Fields> {
    let mut fields = Vec::new();
    push(types, ty, 0, &mut fields)?;
    Ok(fields.into())
}

/// Adds the fields of a type at an offset.
fn push(types: &ComponentTypes, ty: InterfaceType, at: usize, fields: &mut Vec<Field>) -> Result<()> {
    let mut offset = at;
    match ty {
        InterfaceType::Record(i) => {
            for field in &types[i].fields {
                let at = types.canonical_abi(&field.ty).next_field32_size(&mut offset);
                push(types, field.ty, at, fields)?;
            }
        }
        InterfaceType::Tuple(i) => {
            for ty in &types[i].types {
                let at = types.canonical_abi(ty).next_field32_size(&mut offset);
                push(types, *ty, at, fields)?;
            }
        }
        other => {
            let shape = shape(types, other)?;
            fields.push(Field { offset: at, shape });
        }
    }
    Ok(())
}

fn shape(types: &ComponentTypes, ty: InterfaceType) -> Result<ValueKind> {
    use InterfaceType as I;
    Ok(match ty {
        I::Bool => ValueKind::Bool,
        I::U8 => ValueKind::U8,
        I::S8 => ValueKind::S8,
        I::U16 => ValueKind::U16,
        I::S16 => ValueKind::S16,
        I::U32 => ValueKind::U32,
        I::S32 => ValueKind::S32,
        I::U64 => ValueKind::U64,
        I::S64 => ValueKind::S64,
        I::Float32 => ValueKind::F32,
        I::Float64 => ValueKind::F64,
        I::Char => ValueKind::Char,
        I::String => ValueKind::String,
        I::Flags(i) => ValueKind::Flags(types[i].names.len()),
        I::List(i) if matches!(types[i].element, I::U8) => ValueKind::Bytes,
        I::List(i) => {
            let element = types[i].element;
            let abi = types.canonical_abi(&element);
            ValueKind::List(Box::new(ElementLayout {
                fields: fields(types, element)?,
                size: abi.size32 as usize,
                align: abi.align32,
                bytes_min: bytes_min(types, element),
            }))
        }
        I::Variant(i) => {
            let definition = &types[i];
            cases(
                types,
                (&definition.info, &definition.abi),
                definition.cases.values().copied(),
            )?
        }
        I::Option(i) => {
            let definition = &types[i];
            cases(
                types,
                (&definition.info, &definition.abi),
                [None, Some(definition.ty)].into_iter(),
            )?
        }
        I::Result(i) => {
            let definition = &types[i];
            cases(
                types,
                (&definition.info, &definition.abi),
                [definition.ok, definition.err].into_iter(),
            )?
        }
        I::Enum(i) => {
            let definition = &types[i];
            ValueKind::Case(Box::new(VariantLayout {
                count: definition.names.len(),
                ..without_payloads((&definition.info, &definition.abi))
            }))
        }
        other => bail!("{other:?} cannot be serialized"),
    })
}

fn cases(
    types: &ComponentTypes,
    layout: (&VariantInfo, &CanonicalAbiInfo),
    payloads: impl Iterator<Item = Option<InterfaceType>>,
) -> Result<ValueKind> {
    let payload = |ty: InterfaceType| -> Result<PayloadLayout> {
        Ok(PayloadLayout {
            fields: fields(types, ty)?,
            slots: slots(types.canonical_abi(&ty)),
        })
    };
    let payloads: Box<[_]> = payloads
        .map(|ty| ty.map(payload).transpose())
        .collect::<Result<_>>()?;
    Ok(ValueKind::Case(Box::new(VariantLayout {
        count: payloads.len(),
        payloads,
        ..without_payloads(layout)
    })))
}

fn without_payloads((info, abi): (&VariantInfo, &CanonicalAbiInfo)) -> VariantLayout {
    VariantLayout {
        count: 0,
        size: usize::from(info.size),
        payload_offset: info.payload_offset32 as usize,
        slots: slots(abi).saturating_sub(1),
        payloads: Box::default(),
    }
}

/// Returns the number of slots of a part. Used only within flat lists, so every part is flat.
fn slots(abi: &CanonicalAbiInfo) -> usize {
    abi.flat_count(usize::MAX).unwrap_or(0)
}

fn bytes_min(types: &ComponentTypes, ty: InterfaceType) -> usize {
    match ty {
        InterfaceType::Float32 => 4,
        InterfaceType::Float64 => 8,
        InterfaceType::Record(i) => types[i].fields.len().max(1),
        InterfaceType::Tuple(i) => types[i].types.len().max(1),
        InterfaceType::Flags(i) => types[i].names.len().div_ceil(8).max(1),
        _ => 1,
    }
}
