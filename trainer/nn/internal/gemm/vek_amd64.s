#include "textflag.h"

// Both functions use Y0 to Y7 as accumulators: two vectors for each of four rows.

// CLEAR sets the sums to 0.
#define CLEAR \
	VXORPS Y0, Y0, Y0 \
	VXORPS Y1, Y1, Y1 \
	VXORPS Y2, Y2, Y2 \
	VXORPS Y3, Y3, Y3 \
	VXORPS Y4, Y4, Y4 \
	VXORPS Y5, Y5, Y5 \
	VXORPS Y6, Y6, Y6 \
	VXORPS Y7, Y7, Y7

// ROW loads values of a, multiplies them by Y8 and Y9, and adds the products to
// two sums.
#define ROW(load, a, s, t) \
	load        a, Y10     \
	VFMADD231PS Y8, Y10, s \
	VFMADD231PS Y9, Y10, t

// ADD adds two sums to c. ADDALL adds all sums to rows of c that are DX bytes
// apart.
#define ADD(s, t) \
	VADDPS  (DI), s, s   \
	VADDPS  32(DI), t, t \
	VMOVUPS s, (DI)      \
	VMOVUPS t, 32(DI)    \
	ADDQ    DX, DI
#define ADDALL \
	ADD(Y0, Y1) \
	ADD(Y2, Y3) \
	ADD(Y4, Y5) \
	ADD(Y6, Y7)

// func addTile(c, a, b *float32, widthC, widthB, k int)
TEXT ·addTile(SB), NOSPLIT, $0-48
	MOVQ c+0(FP), DI
	MOVQ a+8(FP), SI
	MOVQ b+16(FP), BX
	MOVQ widthC+24(FP), DX
	MOVQ widthB+32(FP), R10
	MOVQ k+40(FP), CX
	SHLQ $2, DX          // bytes in a row of c
	SHLQ $2, R10         // bytes in a row of b
	LEAQ (CX*4), R8      // bytes in a row of a
	LEAQ (R8)(R8*2), R9  // bytes in three rows of a
	CLEAR

next:
	VMOVUPS (BX), Y8
	VMOVUPS 32(BX), Y9
	ROW(VBROADCASTSS, (SI), Y0, Y1)
	ROW(VBROADCASTSS, (SI)(R8*1), Y2, Y3)
	ROW(VBROADCASTSS, (SI)(R8*2), Y4, Y5)
	ROW(VBROADCASTSS, (SI)(R9*1), Y6, Y7)
	ADDQ R10, BX
	ADDQ $4, SI
	DECQ CX
	JNZ  next

	ADDALL
	VZEROUPPER
	RET

// func dotTile(sums *[tileRows][2][8]float32, a, b *float32, k int)
TEXT ·dotTile(SB), NOSPLIT, $0-32
	MOVQ a+8(FP), SI
	MOVQ b+16(FP), BX
	MOVQ k+24(FP), R8
	SHLQ $2, R8          // bytes in a row of a and b
	LEAQ (R8)(R8*2), R9  // bytes in three rows
	MOVQ $64, DX         // bytes in a row of sums
	MOVQ $4, R10

quarter:
	// Each of the four passes processes every fourth group of 8 values.
	CLEAR
	MOVQ k+24(FP), CX

next:
	VMOVUPS (BX), Y8
	VMOVUPS (BX)(R8*1), Y9
	ROW(VMOVUPS, (SI), Y0, Y1)
	ROW(VMOVUPS, (SI)(R8*1), Y2, Y3)
	ROW(VMOVUPS, (SI)(R8*2), Y4, Y5)
	ROW(VMOVUPS, (SI)(R9*1), Y6, Y7)
	ADDQ $128, BX
	ADDQ $128, SI
	SUBQ $32, CX
	JNZ  next

	MOVQ sums+0(FP), DI
	ADDALL
	SUBQ R8, BX
	SUBQ R8, SI
	ADDQ $32, BX
	ADDQ $32, SI
	DECQ R10
	JNZ  quarter
	VZEROUPPER
	RET
