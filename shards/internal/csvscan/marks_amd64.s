#include "textflag.h"

DATA characters<>(SB)/4, $"\"\n\r\\"
GLOBL characters<>(SB), RODATA|NOPTR, $4

// MARK compares the block in Y0 and Y1 with Y2, and stores the bits in a field of marks.
#define MARK(field) \
	VPCMPEQB  Y0, Y2, Y3 \
	VPCMPEQB  Y1, Y2, Y4 \
	VPMOVMSKB Y3, AX     \
	VPMOVMSKB Y4, BX     \
	SHLQ      $32, BX    \
	ORQ       BX, AX     \
	MOVQ      AX, (8*field)(DI)

// func findAVX2(m *marks, block *[width]byte, separator byte)
TEXT ·findAVX2(SB), NOSPLIT, $0-17
	MOVQ         m+0(FP), DI
	MOVQ         block+8(FP), SI
	VMOVDQU      (SI), Y0
	VMOVDQU      32(SI), Y1
	VPBROADCASTB separator+16(FP), Y2
	MARK(0)
	VPBROADCASTB characters<>+0(SB), Y2
	MARK(1)
	VPBROADCASTB characters<>+1(SB), Y2
	MARK(2)
	VPBROADCASTB characters<>+2(SB), Y2
	MARK(3)
	VPBROADCASTB characters<>+3(SB), Y2
	MARK(4)
	VZEROUPPER
	RET
