#include "textflag.h"

// func keepBitsAVX2(pix []byte, mask byte)
TEXT ·keepBitsAVX2(SB), NOSPLIT, $0-25
	MOVQ         pix_base+0(FP), DI
	MOVQ         pix_len+8(FP), CX
	LEAQ         mask+24(FP), AX
	VPBROADCASTB (AX), Y1

pixels:
	VPAND   (DI), Y1, Y0
	VMOVDQU Y0, (DI)
	ADDQ    $32, DI
	SUBQ    $32, CX
	JGT     pixels
	VZEROUPPER
	RET

// func invertFromAVX2(pix []byte, threshold byte)
TEXT ·invertFromAVX2(SB), NOSPLIT, $0-25
	MOVQ         pix_base+0(FP), DI
	MOVQ         pix_len+8(FP), CX
	LEAQ         threshold+24(FP), AX
	VPBROADCASTB (AX), Y2

pixels:
	VMOVDQU  (DI), Y0
	VPMAXUB  Y2, Y0, Y1
	VPCMPEQB Y0, Y1, Y1
	VPXOR    Y1, Y0, Y0
	VMOVDQU  Y0, (DI)
	ADDQ     $32, DI
	SUBQ     $32, CX
	JGT      pixels
	VZEROUPPER
	RET

DATA lookup<>+0(SB)/8, $0x0d0905010c080400 // a shuffle from 4 pixels to planes
DATA lookup<>+8(SB)/8, $0x0f0b07030e0a0602
DATA lookup<>+16(SB)/1, $16
DATA lookup<>+17(SB)/1, $128
GLOBL lookup<>(SB), RODATA|NOPTR, $18

// ROW looks up index in one 16-entry row of changes, XORs the result into out, and subtracts 16 from
// index. VPSHUFB returns 0 for a negative index, so each value accumulates all rows up to the one that
// contains it. Each row of changes is the XOR of two adjacent rows of the lookup table, so the earlier
// rows cancel out.
#define ROW(offset, index, out) \
	VBROADCASTI128 offset(AX), Y4;  \
	VPSHUFB        index, Y4, Y4;   \
	VPXOR          Y4, out, out;    \
	VPSUBSB        Y14, index, index

// func mapLevelsAVX2(pix []byte, changes *[3]levels)
TEXT ·mapLevelsAVX2(SB), NOSPLIT, $0-32
	MOVQ           pix_base+0(FP), DI
	MOVQ           pix_len+8(FP), CX
	VBROADCASTI128 lookup<>+0(SB), Y13
	VPBROADCASTB   lookup<>+16(SB), Y14
	VPBROADCASTB   lookup<>+17(SB), Y15

pixels:
	VMOVDQU     (DI), Y0
	VMOVDQU     32(DI), Y1
	VMOVDQU     64(DI), Y2
	VMOVDQU     96(DI), Y3
	VPSHUFB     Y13, Y0, Y0
	VPSHUFB     Y13, Y1, Y1
	VPSHUFB     Y13, Y2, Y2
	VPSHUFB     Y13, Y3, Y3
	VPUNPCKLDQ  Y1, Y0, Y4
	VPUNPCKHDQ  Y1, Y0, Y5
	VPUNPCKLDQ  Y3, Y2, Y6
	VPUNPCKHDQ  Y3, Y2, Y7
	VPUNPCKLQDQ Y6, Y4, Y0 // red
	VPUNPCKHQDQ Y6, Y4, Y1 // green
	VPUNPCKLQDQ Y7, Y5, Y2 // blue

	// Values of 128 and above are negative as signed bytes, so they use separate indexes and rows.
	VPXOR Y15, Y0, Y5
	VPXOR Y15, Y1, Y6
	VPXOR Y15, Y2, Y7
	VPXOR Y8, Y8, Y8
	VPXOR Y9, Y9, Y9
	VPXOR Y10, Y10, Y10
	MOVQ  changes+24(FP), AX
	LEAQ  128(AX), BX

rows:
	ROW(0, Y0, Y8)
	ROW(256, Y1, Y9)
	ROW(512, Y2, Y10)
	ROW(128, Y5, Y8)
	ROW(384, Y6, Y9)
	ROW(640, Y7, Y10)
	ADDQ $16, AX
	CMPQ AX, BX
	JNE  rows

	VPUNPCKLBW Y9, Y8, Y4
	VPUNPCKHBW Y9, Y8, Y5
	VPUNPCKLBW Y10, Y10, Y6
	VPUNPCKHBW Y10, Y10, Y7
	VPUNPCKLWD Y6, Y4, Y0
	VPUNPCKHWD Y6, Y4, Y1
	VPUNPCKLWD Y7, Y5, Y2
	VPUNPCKHWD Y7, Y5, Y3
	VMOVDQU    Y0, (DI)
	VMOVDQU    Y1, 32(DI)
	VMOVDQU    Y2, 64(DI)
	VMOVDQU    Y3, 96(DI)
	ADDQ       $128, DI
	SUBQ       $128, CX
	JGT        pixels
	VZEROUPPER
	RET

// func extremaAVX2(pix []byte, bounds *[64]byte)
TEXT ·extremaAVX2(SB), NOSPLIT, $0-32
	MOVQ    pix_base+0(FP), SI
	MOVQ    pix_len+8(FP), CX
	MOVQ    bounds+24(FP), DI
	VMOVDQU (SI), Y0
	VMOVDQU (SI), Y1

pixels:
	VPMINUB (SI), Y0, Y0
	VPMAXUB (SI), Y1, Y1
	ADDQ    $32, SI
	SUBQ    $32, CX
	JGT     pixels
	VMOVDQU Y0, (DI)
	VMOVDQU Y1, 32(DI)
	VZEROUPPER
	RET
