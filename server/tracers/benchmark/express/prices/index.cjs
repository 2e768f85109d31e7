//! Small functions that are called in a loop.
"use strict";

const tax = (cents) => Math.floor(cents * 0.07);

exports.price = (cents) => ({ net: cents, gross: cents + tax(cents) });
