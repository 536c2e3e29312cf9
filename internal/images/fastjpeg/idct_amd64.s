#include "go_asm.h"
#include "textflag.h"

// mirror is a shuffle mask that reverses the last four samples in each of two rows.
DATA mirror<>+0(SB)/8, $0x0405060703020100
DATA mirror<>+8(SB)/8, $0x0c0d0e0f0b0a0908
GLOBL mirror<>(SB), RODATA|NOPTR, $16

// The reduced-size transforms keep SCALE extra bits in their sums. WIDEN applies that scale to the first
// frequency, whose scaled weight would not fit in 16 bits.
#define SCALE 0
#define WIDEN(sum)

#define LOAD(i, Y) \
	VMOVDQU (32*i)(SI), Y    \
	VPMULLW (32*i)(BX), Y, Y \
	VMOVDQU Y8, (32*i)(SI)

// BUTTERFLY multiplies four vectors by the weights at w(AX). It sets sum to the even-frequency terms
// plus the odd-frequency terms, and difference to the even terms minus the odd terms.
#define BUTTERFLY(a, b, c, d, w, round, shift, sum, difference) \
	VPMADDWD (w)(AX), a, sum             \
	VPMADDWD (w+32)(AX), b, difference   \
	VPMADDWD (w+64)(AX), c, Y12          \
	VPMADDWD (w+96)(AX), d, Y13          \
	WIDEN(sum)                           \
	VPADDD   round, sum, sum             \
	VPADDD   Y13, Y12, Y12               \
	VPADDD   sum, difference, difference \
	VPADDD   Y12, difference, sum        \
	VPSUBD   Y12, difference, difference \
	VPSRAD   $(shift+SCALE), sum, sum    \
	VPSRAD   $(shift+SCALE), difference, difference

// ACROSS applies the horizontal pass of the IDCT to one row.
#define ACROSS(row) \
	VPSHUFD   $0x55, row, Y10 \
	VPSHUFD   $0xaa, row, Y12 \
	VPSHUFD   $0xff, row, Y13 \
	VPSHUFD   $0x00, row, row \
	BUTTERFLY(row, Y10, Y12, Y13, weights_across, Y15, 18, row, Y10) \
	VPACKSSDW Y10, row, row

// WATCH detects extreme values. It sets an odd-numbered bit of R10 if the magnitudes of corresponding
// values in Y8 and Y9 add up to 2¹⁴ or more.
#define WATCH \
	VPABSW    Y8, Y12       \
	VPABSW    Y9, Y13       \
	VPADDUSW  Y13, Y12, Y12 \
	VPADDUSW  Y12, Y12, Y12 \
	VPMOVMSKB Y12, R9       \
	ORL       R9, R10

// ROWS computes the rows i and 7-i, and stores them at DI and R8.
#define ROWS(i) \
	BUTTERFLY(Y0, Y1, Y2, Y3, 128*i, Y14, 11, Y8, Y9)   \
	BUTTERFLY(Y4, Y5, Y6, Y7, 128*i, Y14, 11, Y10, Y11) \
	VPACKSSDW      Y10, Y8, Y8      \
	VPACKSSDW      Y11, Y9, Y9      \
	WATCH                           \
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

#define BROADCAST(value, X, Y) \
	MOVL         $(value), R9 \
	VMOVD        R9, X        \
	VPBROADCASTD X, Y

// BEGIN loads the arguments, and dequantizes the blocks. Y14 is the rounding term for the first pass.
// Y15 is the term for the second pass, and includes the level shift of 128.
#define BEGIN \
	MOVQ  dst_base+0(FP), DI \
	MOVQ  second+24(FP), CX  \
	MOVQ  stride+32(FP), DX  \
	MOVQ  blocks+40(FP), SI  \
	MOVQ  quant+48(FP), BX   \
	MOVQ  w+56(FP), AX       \
	BROADCAST(0x400<<SCALE, X14, Y14)     \
	BROADCAST(0x2020000<<SCALE, X15, Y15) \
	VPXOR Y8, Y8, Y8         \
	LOAD(0, Y0)              \
	LOAD(1, Y1)              \
	LOAD(2, Y2)              \
	LOAD(3, Y3)              \
	LOAD(4, Y4)              \
	LOAD(5, Y5)              \
	LOAD(6, Y6)              \
	LOAD(7, Y7)

// func idct(dst []byte, second, stride int, blocks, quant *pair, w *weights) (extreme bool)
TEXT ·idct(SB), NOSPLIT, $0-65
	BEGIN
	XORL R10, R10
	LEAQ (DI)(DX*8), R8
	SUBQ DX, R8
	ROWS(0)
	ROWS(1)
	ROWS(2)
	ROWS(3)
	TESTL $0xaaaaaaaa, R10
	SETNE extreme+64(FP)
	VZEROUPPER
	RET

#undef WATCH
#define WATCH
#undef SCALE
#undef WIDEN
#define SCALE 1
#define WIDEN(sum) VPSLLD $SCALE, sum, sum

// func idct4(dst []byte, second, stride int, blocks, quant *pair, w *weights)
TEXT ·idct4(SB), NOSPLIT, $0-64
	BEGIN
	LEAQ (DI)(DX*2), R8
	ADDQ DX, R8
	ROWS(2)
	ROWS(3)
	VZEROUPPER
	RET

#undef SCALE
#define SCALE 2

// func idct2(dst []byte, second, stride int, blocks, quant *pair, w *weights)
TEXT ·idct2(SB), NOSPLIT, $0-64
	BEGIN
	LEAQ (DI)(DX*1), R8
	ROWS(3)
	VZEROUPPER
	RET
