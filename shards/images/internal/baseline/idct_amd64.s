#include "go_asm.h"
#include "textflag.h"

DATA round<>+0(SB)/4, $0x400     // for the first pass
DATA round<>+4(SB)/4, $0x2020000 // for the second, with the level shift of 128
GLOBL round<>(SB), RODATA|NOPTR, $8

// mirror reverses the second four samples of two rows.
DATA mirror<>+0(SB)/8, $0x0405060703020100
DATA mirror<>+8(SB)/8, $0x0c0d0e0f0b0a0908
GLOBL mirror<>(SB), RODATA|NOPTR, $16

#define LOAD(i, Y) \
	VMOVDQU (32*i)(SI), Y    \
	VPMULLW (32*i)(BX), Y, Y \
	VMOVDQU Y8, (32*i)(SI)

// BUTTERFLY weighs four vectors with those at w(AX). It leaves even + odd frequencies in sum, and
// even - odd in difference.
#define BUTTERFLY(a, b, c, d, w, round, shift, sum, difference) \
	VPMADDWD (w)(AX), a, sum             \
	VPMADDWD (w+32)(AX), b, difference   \
	VPMADDWD (w+64)(AX), c, Y12          \
	VPMADDWD (w+96)(AX), d, Y13          \
	VPADDD   round, sum, sum             \
	VPADDD   Y13, Y12, Y12               \
	VPADDD   sum, difference, difference \
	VPADDD   Y12, difference, sum        \
	VPSUBD   Y12, difference, difference \
	VPSRAD   $shift, sum, sum            \
	VPSRAD   $shift, difference, difference

// ACROSS transforms a row.
#define ACROSS(row) \
	VPSHUFD   $0x55, row, Y10 \
	VPSHUFD   $0xaa, row, Y12 \
	VPSHUFD   $0xff, row, Y13 \
	VPSHUFD   $0x00, row, row \
	BUTTERFLY(row, Y10, Y12, Y13, weights_across, Y15, 18, row, Y10) \
	VPACKSSDW Y10, row, row

// ROWS computes the rows i and 7-i, and stores them at DI and R8.
#define ROWS(i) \
	BUTTERFLY(Y0, Y1, Y2, Y3, 128*i, Y14, 11, Y8, Y9)   \
	BUTTERFLY(Y4, Y5, Y6, Y7, 128*i, Y14, 11, Y10, Y11) \
	VPACKSSDW      Y10, Y8, Y8      \
	VPACKSSDW      Y11, Y9, Y9      \
	ACROSS(Y8)                      \
	ACROSS(Y9)                      \
	VPACKUSWB      Y9, Y8, Y8       \
	VBROADCASTI128 mirror<>(SB), Y9 \
	VPSHUFB        Y9, Y8, Y8       \
	VEXTRACTI128   $1, Y8, X9       \
	VMOVQ          X8, (DI)         \
	VMOVQ          X9, (DI)(CX*1)   \
	VMOVHPS        X8, (R8)         \
	VMOVHPS        X9, (R8)(CX*1)   \
	ADDQ           DX, DI           \
	SUBQ           DX, R8

// func idct(dst []byte, second, stride int, blocks, quant *pair, w *weights)
TEXT ·idct(SB), NOSPLIT, $0-64
	MOVQ         dst_base+0(FP), DI
	MOVQ         second+24(FP), CX
	MOVQ         stride+32(FP), DX
	MOVQ         blocks+40(FP), SI
	MOVQ         quant+48(FP), BX
	MOVQ         w+56(FP), AX
	LEAQ         (DI)(DX*8), R8
	SUBQ         DX, R8
	VPBROADCASTD round<>+0(SB), Y14
	VPBROADCASTD round<>+4(SB), Y15
	VPXOR        Y8, Y8, Y8
	LOAD(0, Y0)
	LOAD(1, Y1)
	LOAD(2, Y2)
	LOAD(3, Y3)
	LOAD(4, Y4)
	LOAD(5, Y5)
	LOAD(6, Y6)
	LOAD(7, Y7)
	ROWS(0)
	ROWS(1)
	ROWS(2)
	ROWS(3)
	VZEROUPPER
	RET
