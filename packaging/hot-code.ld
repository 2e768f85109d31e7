/* Keeps the code that runs most on few pages of memory, and the code that never ran away from it. With a profile, the
   compiler gives the sections these names. Zig does not accept lld's flag for this, `-z keep-text-section-prefix`. */
SECTIONS {
    .text.hot : { *(.text.hot .text.hot.*) }
    .text.unlikely : { *(.text.unlikely .text.unlikely.* .text.split .text.split.*) }
} INSERT AFTER .text;
