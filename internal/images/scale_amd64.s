#include "textflag.h"

// low is a shuffle mask that interleaves the first two of four pixels as 16-bit words: r0 r1 g0 g1 b0 b1
// x0 x1. high does the same for the last two pixels.
DATA low<>+0(SB)/8, $0x8005800180048000
DATA low<>+8(SB)/8, $0x8007800380068002
DATA low<>+16(SB)/8, $0x8005800180048000
DATA low<>+24(SB)/8, $0x8007800380068002
GLOBL low<>(SB), RODATA|NOPTR, $32

DATA high<>+0(SB)/8, $0x800d8009800c8008
DATA high<>+8(SB)/8, $0x800f800b800e800a
DATA high<>+16(SB)/8, $0x800d8009800c8008
DATA high<>+24(SB)/8, $0x800f800b800e800a
GLOBL high<>(SB), RODATA|NOPTR, $32

// coarse must equal the Go constant coarseBits.
DATA coarse<>+0(SB)/4, $13
GLOBL coarse<>(SB), RODATA|NOPTR, $4

// HALF sets half to 1<<(places-1), the rounding term for a right shift by places.
#define HALF(places, half) \
	VPCMPEQD half, half, half   \
	VPSRLD   $31, half, half    \
	VPSLLVD  places, half, half \
	VPSRLD   $1, half, half

// ACCUMULATE adds the products of the words in two vectors to sum.
#define ACCUMULATE(weights, values, sum) \
	VPMADDWD weights, values, Y14 \
	VPADDD   Y14, sum, sum

// JOIN adds rest, computed from the low bits of the weights, to sum, computed from their high bits.
#define JOIN(rest, sum) \
	VPSRLD $9, rest, rest \
	VPADDD rest, sum, sum

// Both versions of scaleLine compute four output pixels at a time. Each inner iteration reads four
// source pixels per output pixel. Y0 accumulates the first and third output pixels, and Y1 the second
// and fourth.

#define BEGIN_LINE(places) \
	LEAQ         (R8)(CX*4), CX \
	VMOVDQU      low<>(SB), Y8  \
	VMOVDQU      high<>(SB), Y9 \
	LEAQ         places, AX     \
	VPBROADCASTD (AX), Y13      \
	HALF(Y13, Y10)

#define BEGIN_PIXELS \
	MOVL (R8), R11   \
	MOVL 4(R8), R12  \
	MOVL 8(R8), R13  \
	MOVL 12(R8), DX  \
	MOVQ SI, BX      \
	MOVQ R10, AX

// LOAD_SOURCES loads interleaved pairs of source pixels into Y4 to Y7.
#define LOAD_SOURCES \
	VMOVDQU     (BX)(R11*4), X2         \
	VMOVDQU     (BX)(R12*4), X3         \
	VINSERTI128 $1, (BX)(R13*4), Y2, Y2 \
	VINSERTI128 $1, (BX)(DX*4), Y3, Y3  \
	VPSHUFB     Y8, Y2, Y4              \
	VPSHUFB     Y9, Y2, Y5              \
	VPSHUFB     Y8, Y3, Y6              \
	VPSHUFB     Y9, Y3, Y7              \
	ADDQ        $16, BX

// WEIGH multiplies the source pixels by the next block of weights, and adds the products to the
// accumulators even and odd.
#define WEIGH(even, odd) \
	ACCUMULATE((R9), Y4, even)   \
	ACCUMULATE(32(R9), Y5, even) \
	ACCUMULATE(64(R9), Y6, odd)  \
	ACCUMULATE(96(R9), Y7, odd)  \
	ADDQ $128, R9

// WEIGH_FIRST is like WEIGH, but initializes the accumulators instead of adding to them.
#define WEIGH_FIRST(even, odd) \
	VPMADDWD (R9), Y4, even      \
	VPMADDWD 64(R9), Y6, odd     \
	ACCUMULATE(32(R9), Y5, even) \
	ACCUMULATE(96(R9), Y7, odd)  \
	ADDQ     $128, R9

#define STORE_PIXELS \
	VPADDD    Y10, Y0, Y0   \
	VPADDD    Y10, Y1, Y1   \
	VPSRAVD   Y13, Y0, Y0   \
	VPSRAVD   Y13, Y1, Y1   \
	VPACKSSDW Y1, Y0, Y0    \
	VPACKUSWB Y0, Y0, Y0    \
	VPERMQ    $0x08, Y0, Y0 \
	VMOVDQU   X0, (DI)      \
	ADDQ      $16, DI       \
	ADDQ      $16, R8

// func scaleLineAVX2(dst, src []byte, first []int32, pairs []uint32, n int)
TEXT ·scaleLineAVX2(SB), NOSPLIT, $0-104
	MOVQ dst_base+0(FP), DI
	MOVQ src_base+24(FP), SI
	MOVQ first_base+48(FP), R8
	MOVQ first_len+56(FP), CX
	MOVQ pairs_base+72(FP), R9
	MOVQ n+96(FP), R10
	BEGIN_LINE(coarse<>(SB))

results:
	BEGIN_PIXELS
	LOAD_SOURCES
	WEIGH_FIRST(Y0, Y1)
	WEIGH_FIRST(Y11, Y12)
	SUBQ $4, AX
	JEQ  store

sources:
	LOAD_SOURCES
	WEIGH(Y0, Y1)
	WEIGH(Y11, Y12)
	SUBQ $4, AX
	JNE  sources

store:
	JOIN(Y11, Y0)
	JOIN(Y12, Y1)
	STORE_PIXELS
	CMPQ R8, CX
	JLT  results
	VZEROUPPER
	RET

// func scaleLineCoarseAVX2(dst, src []byte, first []int32, pairs []uint32, n, bits int)
TEXT ·scaleLineCoarseAVX2(SB), NOSPLIT, $0-112
	MOVQ dst_base+0(FP), DI
	MOVQ src_base+24(FP), SI
	MOVQ first_base+48(FP), R8
	MOVQ first_len+56(FP), CX
	MOVQ pairs_base+72(FP), R9
	MOVQ n+96(FP), R10
	BEGIN_LINE(bits+104(FP))

results:
	BEGIN_PIXELS
	LOAD_SOURCES
	WEIGH_FIRST(Y0, Y1)
	SUBQ $4, AX
	JEQ  store

sources:
	LOAD_SOURCES
	WEIGH(Y0, Y1)
	SUBQ $4, AX
	JNE  sources

store:
	STORE_PIXELS
	CMPQ R8, CX
	JLT  results
	VZEROUPPER
	RET

// Both versions of sumLines compute 32 output bytes at a time, reading two lines per inner iteration. Y0
// to Y3 are the accumulators.

#define BEGIN_SUM(places) \
	ADDQ         SI, R9         \
	LEAQ         (DI)(DX*1), CX \
	VPXOR        Y13, Y13, Y13  \
	LEAQ         places, AX     \
	VPBROADCASTD (AX), Y8       \
	HALF(Y8, Y15)

#define BEGIN_BLOCK \
	VMOVDQA Y15, Y0 \
	VMOVDQA Y15, Y1 \
	VMOVDQA Y15, Y2 \
	VMOVDQA Y15, Y3 \
	MOVQ    SI, R10 \
	MOVQ    R8, AX

// LOAD_LINES loads the bytes of two lines into Y4 to Y7, as pairs of words.
#define LOAD_LINES \
	VMOVDQU    (R10), Y4        \
	VMOVDQU    (R10)(DX*1), Y6  \
	LEAQ       (R10)(DX*2), R10 \
	VPUNPCKLBW Y6, Y4, Y5       \
	VPUNPCKHBW Y6, Y4, Y7       \
	VPUNPCKLBW Y13, Y5, Y4      \
	VPUNPCKHBW Y13, Y5, Y5      \
	VPUNPCKLBW Y13, Y7, Y6      \
	VPUNPCKHBW Y13, Y7, Y7

// WEIGH_LINES multiplies the two lines by a pair of weights, and adds the products to a, b, c and d.
#define WEIGH_LINES(pair, a, b, c, d) \
	VPBROADCASTD pair, Y12 \
	ACCUMULATE(Y12, Y4, a) \
	ACCUMULATE(Y12, Y5, b) \
	ACCUMULATE(Y12, Y6, c) \
	ACCUMULATE(Y12, Y7, d)

// STORE_BLOCK shifts the accumulators right by Y8, and stores them as 32 saturated bytes.
#define STORE_BLOCK \
	VPSRAVD   Y8, Y0, Y0  \
	VPSRAVD   Y8, Y1, Y1  \
	VPSRAVD   Y8, Y2, Y2  \
	VPSRAVD   Y8, Y3, Y3  \
	VPACKSSDW Y1, Y0, Y0  \
	VPACKSSDW Y3, Y2, Y2  \
	VPACKUSWB Y2, Y0, Y0  \
	VMOVDQU   Y0, (DI)    \
	ADDQ      $32, SI     \
	ADDQ      $32, DI

// func sumLinesAVX2(dst, lines []byte, pairs []uint32)
TEXT ·sumLinesAVX2(SB), NOSPLIT, $0-72
	MOVQ dst_base+0(FP), DI
	MOVQ dst_len+8(FP), DX
	MOVQ lines_base+24(FP), SI
	MOVQ lines_len+32(FP), R9
	MOVQ pairs_base+48(FP), R8
	BEGIN_SUM(coarse<>(SB))

block:
	BEGIN_BLOCK
	VPXOR Y8, Y8, Y8
	VPXOR Y9, Y9, Y9
	VPXOR Y10, Y10, Y10
	VPXOR Y11, Y11, Y11

two:
	LOAD_LINES
	WEIGH_LINES((AX), Y0, Y1, Y2, Y3)
	WEIGH_LINES(4(AX), Y8, Y9, Y10, Y11)
	ADDQ $8, AX
	CMPQ R10, R9
	JLT  two

	JOIN(Y8, Y0)
	JOIN(Y9, Y1)
	JOIN(Y10, Y2)
	JOIN(Y11, Y3)
	VPBROADCASTD coarse<>(SB), Y8
	STORE_BLOCK
	CMPQ DI, CX
	JLT  block
	VZEROUPPER
	RET

// func sumLinesCoarseAVX2(dst, lines []byte, pairs []uint32, bits int)
TEXT ·sumLinesCoarseAVX2(SB), NOSPLIT, $0-80
	MOVQ dst_base+0(FP), DI
	MOVQ dst_len+8(FP), DX
	MOVQ lines_base+24(FP), SI
	MOVQ lines_len+32(FP), R9
	MOVQ pairs_base+48(FP), R8
	BEGIN_SUM(bits+72(FP))

block:
	BEGIN_BLOCK

two:
	LOAD_LINES
	WEIGH_LINES((AX), Y0, Y1, Y2, Y3)
	ADDQ $8, AX
	CMPQ R10, R9
	JLT  two

	STORE_BLOCK
	CMPQ DI, CX
	JLT  block
	VZEROUPPER
	RET
