#include "textflag.h"
#include "instructions.h"

// WEIGH replaces the eight sums in near with the high 16 bits of near*inner + far*outer. V30 holds
// inner, and V31 holds outer.
#define WEIGH(near, far) \
	VUXTL  near.H4, V4.S4        \
	VUXTL2 near.H8, V5.S4        \
	VUXTL  far.H4, V6.S4         \
	VUXTL2 far.H8, V7.S4         \
	MUL_4S(30, 4, 4)             \
	MUL_4S(30, 5, 5)             \
	MLA_4S(31, 6, 4)             \
	MLA_4S(31, 7, 5)             \
	VUZP2  V5.H8, V4.H8, near.H8

// ADD_NEXT loads the 16 bytes at the next position in the box, and adds them to V0 and V1.
#define ADD_NEXT \
	VLD1.P  (R6)(R3), [V4.B16]   \
	VUADDW  V4.B8, V0.H8, V0.H8  \
	VUADDW2 V4.B16, V1.H8, V1.H8

// func BoxPass(dst, src []byte, step, radius int, inner, outer uint32)
//
// It computes 16 bytes at a time. V0 and V1 hold the sums over the box, and V2 and V3 hold the sums of
// the two pixels just outside it.
TEXT ·BoxPass(SB), NOSPLIT, $0-72
	MOVD  dst_base+0(FP), R0
	MOVD  dst_len+8(FP), R1
	MOVD  src_base+24(FP), R2
	MOVD  step+48(FP), R3
	MOVD  radius+56(FP), R4
	MOVWU inner+64(FP), R5
	VDUP  R5, V30.S4
	MOVWU outer+68(FP), R5
	VDUP  R5, V31.S4

results:
	ADD    R3, R2, R6
	VLD1.P 16(R2), [V16.B16]  // before the box
	VLD1.P (R6)(R3), [V4.B16]
	VUXTL  V4.B8, V0.H8
	VUXTL2 V4.B16, V1.H8
	MOVD   R4, R5
	CBZ    R5, store

pairs:
	ADD_NEXT
	ADD_NEXT
	SUBS $1, R5
	BGT  pairs

store:
	VLD1   (R6), [V17.B16] // after the box
	UADDL_8H(17, 16, 2)
	UADDL2_8H(17, 16, 3)
	WEIGH(V0, V2)
	WEIGH(V1, V3)
	RSHRN_8B(8, 0, 0)
	RSHRN2_16B(8, 1, 0)
	VST1.P [V0.B16], 16(R0)
	SUBS   $16, R1
	BGT    results
	RET
