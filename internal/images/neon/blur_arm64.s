#include "textflag.h"
#include "instructions.h"

// func Widen(dst []float32, src []byte)
TEXT ·Widen(SB), NOSPLIT, $0-48
	MOVD dst_base+0(FP), R0
	MOVD src_base+24(FP), R1
	MOVD src_len+32(FP), R2
	MOVD $·widening(SB), R3
	VLD1 (R3), [V28.B16, V29.B16, V30.B16, V31.B16]

values:
	VLD1.P 16(R1), [V4.B16]
	VTBL   V28.B16, [V4.B16], V0.B16
	VTBL   V29.B16, [V4.B16], V1.B16
	VTBL   V30.B16, [V4.B16], V2.B16
	VTBL   V31.B16, [V4.B16], V3.B16
	UCVTF_4S(0, 0)
	UCVTF_4S(1, 1)
	UCVTF_4S(2, 2)
	UCVTF_4S(3, 3)
	VST1.P [V0.S4, V1.S4, V2.S4, V3.S4], 64(R0)
	SUBS   $16, R2
	BGT    values
	RET

// ADD_TAP adds (before + after) * V31 to sum.
#define ADD_TAP(before, after, sum) \
	FADD_4S(after, before, before) \
	FMUL_4S(31, before, before)    \
	FADD_4S(before, sum, sum)

// func AddTap(dst, before, after []float32, weight float32)
TEXT ·AddTap(SB), NOSPLIT, $0-76
	MOVD  dst_base+0(FP), R0
	MOVD  dst_len+8(FP), R1
	MOVD  before_base+24(FP), R2
	MOVD  after_base+48(FP), R3
	FMOVS weight+72(FP), F31
	VDUP  V31.S[0], V31.S4

values:
	VLD1   (R0), [V0.S4, V1.S4, V2.S4, V3.S4]
	VLD1.P 64(R2), [V4.S4, V5.S4, V6.S4, V7.S4]
	VLD1.P 64(R3), [V8.S4, V9.S4, V10.S4, V11.S4]
	ADD_TAP(4, 8, 0)
	ADD_TAP(5, 9, 1)
	ADD_TAP(6, 10, 2)
	ADD_TAP(7, 11, 3)
	VST1.P [V0.S4, V1.S4, V2.S4, V3.S4], 64(R0)
	SUBS   $16, R1
	BGT    values
	RET

// func Narrow(pix []byte, src []float32)
TEXT ·Narrow(SB), NOSPLIT, $0-48
	MOVD pix_base+0(FP), R0
	MOVD pix_len+8(FP), R1
	MOVD src_base+24(FP), R2

pixels:
	VLD3.P 48(R2), [V0.S4, V1.S4, V2.S4]
	FCVTNU_4S(0, 0)
	FCVTNU_4S(1, 1)
	FCVTNU_4S(2, 2)
	VSLI   $8, V1.S4, V0.S4
	VSLI   $16, V2.S4, V0.S4
	VST1.P [V0.B16], 16(R0)
	SUBS   $16, R1
	BGT    pixels
	RET
