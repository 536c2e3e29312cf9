#include "textflag.h"

// This file converts integers to int64 with AVX2. In both macros, MOVE is the instruction that loads and widens four
// values, and SIZE is the size of an input value in bytes. SI points to the input, and DI to the output.

// EIGHT converts eight values, starting at the index in register I.
#define EIGHT(MOVE, SIZE, I) \
	MOVE    (SI)(I*SIZE), Y0         \
	MOVE    (4*SIZE)(SI)(I*SIZE), Y1 \
	VMOVDQU Y0, (DI)(I*8)            \
	VMOVDQU Y1, 32(DI)(I*8)

// WIDEN converts all values, of which there must be at least eight. AX is the current index, and CX is the index of
// the last eight values. Those are converted after the loop, and may overlap values that the loop has converted.
#define WIDEN(MOVE, SIZE) \
	MOVQ       to_base+0(FP), DI      \
	MOVQ       to_len+8(FP), CX       \
	MOVQ       values_base+24(FP), SI \
	SHRQ       $3, CX                 \
	SUBQ       $8, CX                 \
	XORL       AX, AX                 \
loop:                                 \
	PREFETCHT0 2048(DI)(AX*8)         \
	EIGHT(MOVE, SIZE, AX)             \
	ADDQ       $8, AX                 \
	CMPQ       AX, CX                 \
	JLT        loop                   \
	EIGHT(MOVE, SIZE, CX)             \
	VZEROUPPER

TEXT ·widenInt32(SB), NOSPLIT, $0-48
	WIDEN(VPMOVSXDQ, 4)
	RET

TEXT ·widenUint32(SB), NOSPLIT, $0-48
	WIDEN(VPMOVZXDQ, 4)
	RET

TEXT ·widenUint16(SB), NOSPLIT, $0-48
	WIDEN(VPMOVZXWQ, 2)
	RET
