#include "textflag.h"
#include "instructions.h"

// WIDEN expands four pixels into V16 to V19, with 32 bits per channel. V28 to V31 must hold the widening
// table.
#define WIDEN(pixels) \
	VTBL V28.B16, [pixels.B16], V16.B16 \
	VTBL V29.B16, [pixels.B16], V17.B16 \
	VTBL V30.B16, [pixels.B16], V18.B16 \
	VTBL V31.B16, [pixels.B16], V19.B16

// CLEAR sets four vectors to zero.
#define CLEAR(a, b, c, d) \
	VMOVI $0, a.B16 \
	VMOVI $0, b.B16 \
	VMOVI $0, c.B16 \
	VMOVI $0, d.B16

// ROUND converts the fixed-point sums in four vectors to 16 bytes. It first drops 16 of the 22
// fractional bits, which doesn't change the result, and then rounds off the other 6 with saturation.
#define ROUND(a, b, c, d, bytes) \
	VUZP2 b.H8, a.H8, V16.H8    \
	VUZP2 d.H8, c.H8, V17.H8    \
	SQRSHRUN_8B(6, 16, bytes)   \
	SQRSHRUN2_16B(6, 17, bytes)

// WEIGH_PIXELS multiplies the next four source pixels by their weights, and adds the products to sum.
#define WEIGH_PIXELS(sources, weights, sum) \
	VLD1.P 16(sources), [V4.B16] \
	VLD1.P 16(weights), [V5.S4]  \
	WIDEN(V4)                    \
	MLA_4S_LANE(5, 0, 16, sum)   \
	MLA_4S_LANE(5, 1, 17, sum)   \
	MLA_4S_LANE(5, 2, 18, sum)   \
	MLA_4S_LANE(5, 3, 19, sum)

// func ScaleLine(dst, src []byte, first, weights []int32, n int)
//
// It computes four output pixels at a time. R6 to R9 point to their source pixels, R10 to R13 point to
// their weights, and V0 to V3 are the accumulators.
TEXT ·ScaleLine(SB), NOSPLIT, $0-104
	MOVD dst_base+0(FP), R0
	MOVD src_base+24(FP), R1
	MOVD first_base+48(FP), R2
	MOVD first_len+56(FP), R3
	MOVD weights_base+72(FP), R10
	MOVD n+96(FP), R4
	MOVD $·widening(SB), R5
	VLD1 (R5), [V28.B16, V29.B16, V30.B16, V31.B16]

results:
	LDPW.P 8(R2), (R6, R7)
	LDPW.P 8(R2), (R8, R9)
	ADD    R6<<2, R1, R6
	ADD    R7<<2, R1, R7
	ADD    R8<<2, R1, R8
	ADD    R9<<2, R1, R9
	ADD    R4<<2, R10, R11
	ADD    R4<<2, R11, R12
	ADD    R4<<2, R12, R13
	MOVD   R4, R5
	CLEAR(V0, V1, V2, V3)

taps:
	WEIGH_PIXELS(R6, R10, 0)
	WEIGH_PIXELS(R7, R11, 1)
	WEIGH_PIXELS(R8, R12, 2)
	WEIGH_PIXELS(R9, R13, 3)
	SUBS $4, R5
	BGT  taps

	ROUND(V0, V1, V2, V3, 0)
	VST1.P [V0.B16], 16(R0)
	MOVD   R13, R10
	SUBS   $4, R3
	BGT    results
	RET

// WEIGH_VECTOR multiplies four pixels by the weight in the given lane of V22, and adds the products to
// a, b, c and d.
#define WEIGH_VECTOR(pixels, lane, a, b, c, d) \
	WIDEN(pixels)                \
	MLA_4S_LANE(22, lane, 16, a) \
	MLA_4S_LANE(22, lane, 17, b) \
	MLA_4S_LANE(22, lane, 18, c) \
	MLA_4S_LANE(22, lane, 19, d)

// WEIGH_LINE adds eight pixels of the line at R6 to their sums, and moves to the next line.
#define WEIGH_LINE(lane) \
	VLD1.P (R6)(R1), [V20.B16, V21.B16] \
	WEIGH_VECTOR(V20, lane, 0, 1, 2, 3) \
	WEIGH_VECTOR(V21, lane, 4, 5, 6, 7)

// func SumLines(dst, lines []byte, weights []int32)
//
// It computes eight pixels at a time, reading two lines per inner iteration. V0 to V7 are the
// accumulators.
TEXT ·SumLines(SB), NOSPLIT, $0-72
	MOVD dst_base+0(FP), R0
	MOVD dst_len+8(FP), R1
	MOVD lines_base+24(FP), R2
	MOVD weights_base+48(FP), R3
	MOVD weights_len+56(FP), R4
	MOVD $·widening(SB), R5
	VLD1 (R5), [V28.B16, V29.B16, V30.B16, V31.B16]
	ADD  R4<<2, R3, R4                              // the end of the weights
	MOVD R1, R5

results:
	MOVD R2, R6
	MOVD R3, R7
	CLEAR(V0, V1, V2, V3)
	CLEAR(V4, V5, V6, V7)

taps:
	VLD1.P 8(R7), [V22.S2]
	WEIGH_LINE(0)
	WEIGH_LINE(1)
	CMP    R4, R7
	BLO    taps

	ROUND(V0, V1, V2, V3, 0)
	ROUND(V4, V5, V6, V7, 1)
	VST1.P [V0.B16, V1.B16], 32(R0)
	ADD    $32, R2
	SUBS   $32, R5
	BGT    results
	RET
