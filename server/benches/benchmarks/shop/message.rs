//! `Message`: the values of the shop as bytes. Fields have no tags, so this costs a little less than protobuf.

use cleave_protocol::value::{Reader, ValueError, put_leb, put_sleb, put_str};
use shop::{Address, Card, Item, Money, Notice, Order, OrderItem, OrderRequest, Product};

pub trait Message: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn read(from: &mut Reader<'_>) -> Result<Self, ValueError>;
}

impl Message for () {
    fn put(&self, _: &mut Vec<u8>) {}

    fn read(_: &mut Reader<'_>) -> Result<Self, ValueError> {
        Ok(())
    }
}

impl Message for String {
    fn put(&self, out: &mut Vec<u8>) {
        put_str(out, self);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, ValueError> {
        from.string()
    }
}

impl<T: Message> Message for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        put_leb(out, self.len() as u64);
        self.iter().for_each(|element| element.put(out));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, ValueError> {
        (0..from.count(1)?).map(|_| T::read(from)).collect()
    }
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Message for $type {
            fn put(&self, out: &mut Vec<u8>) {
                put_sleb(out, i64::from(*self));
            }

            fn read(from: &mut Reader<'_>) -> Result<Self, ValueError> {
                from.signed()
            }
        }
    )*};
}

integers!(u8, u16, u32, i32, i64);

macro_rules! records {
    ($($type:ident { $($field:ident),* })*) => {$(
        impl Message for $type {
            fn put(&self, out: &mut Vec<u8>) {
                $(self.$field.put(out);)*
            }

            fn read(from: &mut Reader<'_>) -> Result<Self, ValueError> {
                Ok(Self { $($field: Message::read(from)?),* })
            }
        }
    )*};
}

records! {
    Address { name, street, postcode, city, country }
    Card { number, code, expiry_month, expiry_year }
    Item { product_id, quantity }
    Money { currency, units, nanos }
    Notice { text, product_id }
    Order { order_id, tracking_id, transaction_id, items, shipping, total, address }
    OrderItem { product_id, name, quantity, cost }
    OrderRequest { user_id, currency, email, address, card }
    Product { id, name, summary, description, price, categories }
}
