/* See build.rs. `INSERT` keeps the linker's default layout for all other sections. */
SECTIONS { /DISCARD/ : { *(.eh_frame) *(.gcc_except_table*) } } INSERT AFTER .text;
