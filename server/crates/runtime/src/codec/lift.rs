//! Canonical ABI → wire bytes: reads values from flat slots or from the guest's memory, by their layout.
//!
//! The guest is not trusted. Pointers, alignment, UTF-8, characters and discriminants are checked. The bytes are
//! charged to the store's host-call fuel before they are copied.

use cleave_protocol::value::{put_char, put_leb, put_sleb};
use wasmtime::component::__internal::{InterfaceType, LiftContext};
use wasmtime::component::Lift;
use wasmtime::{Result, ValRaw, bail};

use super::layout::{self, ElementLayout, Field, ValueKind, VariantLayout};
use super::scratch::Scratch;
use super::{Lifted, timing};

type Slots<'a> = std::slice::Iter<'a, ValRaw>;

#[expect(unsafe_code, reason = "the codec's contract with wasmtime")]
// SAFETY: only slots that belong to the function's type are read, and memory is read only in checked ranges.
unsafe impl<const N: usize> Lift for Lifted<N> {
    fn linear_lift_from_flat(cx: &mut LiftContext<'_>, ty: InterfaceType, src: &[ValRaw; N]) -> Result<Self> {
        let began = timing::now_if_timed();
        let lifted = layout::with_cached(cx.types, ty, |plan| {
            let mut lifting = Lifter::new(cx);
            match plan.slots {
                Some(count) if count <= N => lifting.fields_from_slots(&plan.fields, &mut src.iter())?,
                _ => {
                    let Some(slot) = src.first() else {
                        bail!("no slot for a return pointer")
                    };
                    let base = slot.get_u32() as usize;
                    let end = base.checked_add(plan.size);
                    let misaligned = !base.is_multiple_of(plan.align as usize);
                    if misaligned || end.is_none_or(|end| end > lifting.memory.len()) {
                        bail!("the guest returned a pointer that is misaligned or outside its memory");
                    }
                    lifting.fields(&plan.fields, base)?;
                }
            }
            Ok(lifting.out)
        });
        Ok(Self {
            bytes: lifted?.into_bytes(),
            started_at: began,
        })
    }

    fn linear_lift_from_memory(cx: &mut LiftContext<'_>, ty: InterfaceType, at: &[u8]) -> Result<Self> {
        let began = timing::now_if_timed();
        let lifted = layout::with_cached(cx.types, ty, |plan| {
            let mut lifting = Lifter::new(cx);
            // The address of the empty slice is the offset, see `component_type!`. wasmtime checked range and
            // alignment.
            let base = at.as_ptr() as usize - lifting.memory.as_ptr() as usize;
            lifting.fields(&plan.fields, base)?;
            Ok(lifting.out)
        });
        Ok(Self {
            bytes: lifted?.into_bytes(),
            started_at: began,
        })
    }
}

fn get<const K: usize>(memory: &[u8], at: usize) -> Result<[u8; K]> {
    match memory.get(at..).and_then(|rest| rest.first_chunk()) {
        Some(bytes) => Ok(*bytes),
        None => bail!("a value lies outside the guest's memory"),
    }
}

fn get_u32(memory: &[u8], at: usize) -> Result<u32> {
    get(memory, at).map(u32::from_le_bytes)
}

/// The state of one lifting operation.
struct Lifter<'a, 'cx> {
    cx: &'a mut LiftContext<'cx>,
    memory: &'cx [u8],
    out: Scratch,
}

impl<'a, 'cx> Lifter<'a, 'cx> {
    fn new(cx: &'a mut LiftContext<'cx>) -> Self {
        let memory = cx.memory();
        Self {
            cx,
            memory,
            out: Scratch::take(),
        }
    }

    fn fields(&mut self, fields: &[Field], base: usize) -> Result<()> {
        fields
            .iter()
            .try_for_each(|field| self.value(&field.shape, base + field.offset))
    }

    fn value(&mut self, kind: &ValueKind, at: usize) -> Result<()> {
        match kind {
            ValueKind::Bool => self.out.bytes.push(u8::from(get::<1>(self.memory, at)? != [0])),
            ValueKind::U8 | ValueKind::S8 => self.out.bytes.extend_from_slice(&get::<1>(self.memory, at)?),
            ValueKind::U16 => put_leb(
                &mut self.out.bytes,
                u16::from_le_bytes(get(self.memory, at)?).into(),
            ),
            ValueKind::S16 => put_sleb(
                &mut self.out.bytes,
                i16::from_le_bytes(get(self.memory, at)?).into(),
            ),
            ValueKind::U32 => put_leb(&mut self.out.bytes, get_u32(self.memory, at)?.into()),
            ValueKind::S32 => put_sleb(
                &mut self.out.bytes,
                i32::from_le_bytes(get(self.memory, at)?).into(),
            ),
            ValueKind::U64 => put_leb(&mut self.out.bytes, u64::from_le_bytes(get(self.memory, at)?)),
            ValueKind::S64 => put_sleb(&mut self.out.bytes, i64::from_le_bytes(get(self.memory, at)?)),
            ValueKind::F32 => self.out.bytes.extend_from_slice(&get::<4>(self.memory, at)?),
            ValueKind::F64 => self.out.bytes.extend_from_slice(&get::<8>(self.memory, at)?),
            ValueKind::Char => self.char(get_u32(self.memory, at)?)?,
            ValueKind::Flags(count) => self.flags(*count, at)?,
            ValueKind::String | ValueKind::Bytes | ValueKind::List(_) => {
                let pair: [u8; 8] = get(self.memory, at)?;
                let pair = u64::from_le_bytes(pair);
                self.sequence(kind, pair as u32, (pair >> 32) as u32)?;
            }
            ValueKind::Case(cases) => {
                let case = match cases.size {
                    1 => usize::from(get::<1>(self.memory, at)?[0]),
                    2 => usize::from(u16::from_le_bytes(get(self.memory, at)?)),
                    _ => get_u32(self.memory, at)? as usize,
                };
                self.case(case, cases)?;
                if let Some(payload) = cases.payload(case) {
                    self.fields(&payload.fields, at + cases.payload_offset)?;
                }
            }
        }
        Ok(())
    }

    /// Reads a string or a list by its pointer and length.
    fn sequence(&mut self, kind: &ValueKind, pointer: u32, length: u32) -> Result<()> {
        match kind {
            ValueKind::String => self.string(pointer, length),
            ValueKind::List(element) => self.list(element, pointer, length),
            _ => self.bytes(pointer, length),
        }
    }

    fn bytes(&mut self, pointer: u32, length: u32) -> Result<()> {
        let bytes = self.checked_slice(pointer, length)?;
        self.out.put_bytes(bytes);
        Ok(())
    }

    fn string(&mut self, pointer: u32, length: u32) -> Result<()> {
        let bytes = self.checked_slice(pointer, length)?;
        // Most text is ASCII, and that check is faster.
        if !bytes.is_ascii() && std::str::from_utf8(bytes).is_err() {
            bail!("the guest returned a string that is not UTF-8");
        }
        self.out.put_bytes(bytes);
        Ok(())
    }

    fn checked_slice(&mut self, pointer: u32, length: u32) -> Result<&'cx [u8]> {
        self.cx.consume_fuel(length as usize)?;
        let rest = self.memory.get(pointer as usize..);
        match rest.and_then(|rest| rest.get(..length as usize)) {
            Some(bytes) => Ok(bytes),
            None => bail!("a string or list lies outside the guest's memory"),
        }
    }

    fn list(&mut self, element: &ElementLayout, pointer: u32, length: u32) -> Result<()> {
        let base = pointer as usize;
        let count = length as usize;
        let end = count
            .checked_mul(element.size)
            .and_then(|bytes| bytes.checked_add(base));
        if end.is_none_or(|end| end > self.memory.len()) {
            bail!("a list lies outside the guest's memory");
        }
        if !base.is_multiple_of(element.align as usize) {
            bail!("a list is not aligned in the guest's memory");
        }
        self.cx.consume_fuel_array(count, element.size)?;
        put_leb(&mut self.out.bytes, count as u64);
        (0..count).try_for_each(|index| self.fields(&element.fields, base + index * element.size))
    }

    fn char(&mut self, code: u32) -> Result<()> {
        match char::from_u32(code) {
            Some(value) => put_char(&mut self.out.bytes, value),
            None => bail!("the guest returned an invalid character"),
        }
        Ok(())
    }

    fn case(&mut self, case: usize, cases: &VariantLayout) -> Result<()> {
        if case >= cases.count {
            bail!("the guest returned an unknown case of a variant");
        }
        put_leb(&mut self.out.bytes, case as u64);
        Ok(())
    }

    fn flags(&mut self, count: usize, at: usize) -> Result<()> {
        let start = self.out.bytes.len();
        for index in 0..count.div_ceil(32) {
            let word = match count {
                0..=8 => u32::from(get::<1>(self.memory, at)?[0]),
                9..=16 => u32::from(u16::from_le_bytes(get(self.memory, at)?)),
                _ => get_u32(self.memory, at + 4 * index)?,
            };
            self.out.bytes.extend_from_slice(&word.to_le_bytes());
        }
        self.trim_flags(count, start);
        Ok(())
    }

    /// Truncates the words to `ceil(count / 8)` bytes and clears the unused bits, as the canonical ABI requires.
    fn trim_flags(&mut self, count: usize, start: usize) {
        let bytes = count.div_ceil(8);
        self.out.bytes.truncate(start + bytes);
        let spare = bytes * 8 - count;
        if let Some(last) = self.out.bytes[start..].last_mut() {
            *last &= 0xff >> spare;
        }
    }

    fn fields_from_slots(&mut self, fields: &[Field], slots: &mut Slots<'_>) -> Result<()> {
        fields
            .iter()
            .try_for_each(|field| self.value_from_slots(&field.shape, slots))
    }

    fn value_from_slots(&mut self, kind: &ValueKind, slots: &mut Slots<'_>) -> Result<()> {
        let mut next = || slots.next().copied().unwrap_or_else(|| ValRaw::u64(0));
        match kind {
            ValueKind::Bool => self.out.bytes.push(u8::from(next().get_u32() != 0)),
            ValueKind::U8 | ValueKind::S8 => self.out.bytes.push(next().get_u32() as u8),
            ValueKind::U16 => put_leb(&mut self.out.bytes, u64::from(next().get_u32() as u16)),
            ValueKind::S16 => put_sleb(&mut self.out.bytes, i64::from(next().get_i32() as i16)),
            ValueKind::U32 => put_leb(&mut self.out.bytes, u64::from(next().get_u32())),
            ValueKind::S32 => put_sleb(&mut self.out.bytes, i64::from(next().get_i32())),
            ValueKind::U64 => put_leb(&mut self.out.bytes, next().get_u64()),
            ValueKind::S64 => put_sleb(&mut self.out.bytes, next().get_i64()),
            ValueKind::F32 => self.out.bytes.extend_from_slice(&next().get_f32().to_le_bytes()),
            ValueKind::F64 => self.out.bytes.extend_from_slice(&next().get_f64().to_le_bytes()),
            ValueKind::Char => self.char(next().get_u32())?,
            ValueKind::Flags(count) => {
                let start = self.out.bytes.len();
                for _ in 0..count.div_ceil(32) {
                    self.out.bytes.extend_from_slice(&next().get_u32().to_le_bytes());
                }
                self.trim_flags(*count, start);
            }
            ValueKind::String | ValueKind::Bytes | ValueKind::List(_) => {
                let pointer = next().get_u32();
                let length = next().get_u32();
                self.sequence(kind, pointer, length)?;
            }
            ValueKind::Case(cases) => {
                let case = next().get_u32() as usize;
                self.case(case, cases)?;
                let used = match cases.payload(case) {
                    Some(payload) => {
                        self.fields_from_slots(&payload.fields, slots)?;
                        payload.slots
                    }
                    None => 0,
                };
                for _ in used..cases.slots {
                    slots.next();
                }
            }
        }
        Ok(())
    }
}
